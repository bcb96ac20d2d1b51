// `raft-node start` in this process with a fake node: signal handling, how its exit is reported, and cleanup.

import fs from "node:fs";
import { stripVTControlCharacters } from "node:util";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import type { LogLevel } from "../../src/cli/config/settings.js";
import { CommandError, ExitStatus } from "../../src/cli/exit-status.js";
import type { runNode } from "../../src/cli/run-node.js";
import type { PlacementConfig } from "../../src/store/config.js";
import { turnsUntil } from "../store/memory-node.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { emitterOf, replace } from "./surroundings.js";

const SERVER = "../../src/store/server.js";
const LOG_OUTPUT = "../../src/cli/log/log-output.js";
const RUN_NODE = "../../src/cli/run-node.js";
const SIGNALS = ["SIGTERM", "SIGINT", "SIGHUP"] as const;

/** The calls to the node and the log messages, in order. */
let printed: string[] = [];
let logged: object[] = [];
let exits: unknown[] = [];
let startedWith: PlacementConfig | undefined;
let whileStarting = (): void => {};
let reportDropped = (_: number): void => {};
let startFailure: Error | undefined;
let fail = (_: Error): void => {};
let finishStop = (_?: Error): void => {};

async function startPlacementCenter(config: PlacementConfig) {
  startedWith = config;
  whileStarting();
  if (startFailure !== undefined) throw startFailure;
  return {
    address: { host: "127.0.0.1", port: 1 },
    httpAddress: { host: "127.0.0.1", port: 2 },
    etcdAddress: { host: "127.0.0.1", port: 3 },
    fatal: new Promise<Error>((resolve) => {
      fail = resolve;
    }),
    reloadTls: async () => printed.push("certificates"),
    reloadAccess: async () => printed.push("tokens"),
    stop: () => {
      printed.push("stop");
      return new Promise<void>((resolve, reject) => {
        finishStop = (error) => (error === undefined ? resolve() : reject(error));
      });
    },
  };
}

beforeEach(() => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
  vi.doMock(SERVER, () => ({ startPlacementCenter }));
  const write = (line: string) => {
    logged.push(JSON.parse(line));
    printed.push(JSON.parse(line).msg);
  };
  const logToStandardOutput = (onResume: typeof reportDropped) => {
    reportDropped = onResume;
    return { write };
  };
  vi.doMock(LOG_OUTPUT, () => ({ logToStandardOutput }));
  [printed, logged, exits, startFailure, whileStarting] = [[], [], [], undefined, () => {}];
  // The node has no supervisor, and its exit must not end the test.
  replace(process, "send", undefined);
  replace(process, "disconnect", () => {});
  replace(process, "exit", (code: unknown) => void exits.push(code));
  for (const stream of [process.stdout, process.stderr]) replace(stream, "isTTY", false);
});
afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
  vi.doUnmock(SERVER);
  vi.doUnmock(LOG_OUTPUT);
});

/** Waits without a limit on turns, because disk I/O takes an unknown number of them. */
async function says(what: string): Promise<void> {
  while (!printed.includes(what)) await new Promise((resolve) => setImmediate(resolve));
}

const listeners = () => [...SIGNALS, "message", "disconnect"].map((event) => process.listenerCount(event));

async function start(level: LogLevel = "info", asJson = true) {
  const before = listeners();
  const dataDir = temporaryFolder();
  const { runNode: run }: { runNode: typeof runNode } = await import(RUN_NODE);
  const config = { id: 1n, clusterId: "c", dataDir, listen: "127.0.0.1:1" };
  const ended = run(config, level, asJson).then(
    () => "ended",
    (error: unknown) => error,
  );
  if (startFailure === undefined) await says("listening");
  const stopsCleanly = async () => {
    await says("stop");
    finishStop();
    expect(await ended).toBe("ended");
  };
  const leaves = () => listeners().map((count, at) => count - (before[at] ?? 0));
  return { config, ended, leaves, stopsCleanly };
}

const NOTHING = [0, 0, 0, 0, 0];

test("SIGHUP reloads files; SIGTERM awaits the stop and forces an exit 5 s later", async () => {
  const { ended, leaves } = await start();
  process.emit("SIGHUP", "SIGHUP");
  expect(printed.slice(-3)).toEqual(["reloading certificates and tokens", "certificates", "tokens"]);
  process.emit("SIGTERM", "SIGTERM");
  await says("stop");
  await turnsUntil(() => printed.includes("stopped"));
  expect(printed.slice(-2)).toEqual(["stopping", "stop"]);
  finishStop();
  expect([await ended, printed.at(-1), leaves()]).toEqual(["ended", "stopped", NOTHING]);
  process.emit("SIGHUP", "SIGHUP");
  expect(printed.at(-1)).toBe("stopped");
  vi.advanceTimersByTime(4_999);
  expect(exits).toEqual([]);
  vi.advanceTimersByTime(1);
  expect(exits).toEqual([undefined]);
});

describe("a supervised node", () => {
  function supervise() {
    const reports: unknown[] = [];
    replace(process, "send", (report: unknown) => void reports.push(report));
    replace(process, "connected", true);
    replace(process, "disconnect", () => void reports.push("disconnects"));
    // This process's real channel must keep it alive.
    const channel = { unref: vi.fn() };
    if (process.channel) replace(process.channel, "unref", channel.unref);
    else replace(process, "channel", channel);
    return { reports, channel, send: emitterOf("message"), disconnect: emitterOf("disconnect") };
  }

  type Supervisor = ReturnType<typeof supervise>;
  const ENDS = Object.entries<(supervisor: Supervisor) => void>({
    "on SIGTERM": () => process.emit("SIGTERM", "SIGTERM"),
    "on the supervisor's request": ({ send }) => send({ kind: "stop" }),
    "when the supervisor disconnects": ({ disconnect }) => disconnect(),
  });

  test.each(ENDS)("leaves terminal signals to its supervisor, and stops %s", async (_, end) => {
    const supervisor = supervise();
    replace(process.stderr, "isTTY", true);
    const { stopsCleanly } = await start();
    expect(supervisor.reports).toEqual([{ kind: "listening" }]);
    expect(supervisor.channel.unref, "the channel alone does not keep the process alive").toHaveBeenCalled();
    for (const message of [null, "stop", { kind: "other" }]) supervisor.send(message);
    for (const signal of ["SIGINT", "SIGINT", "SIGHUP"] as const) {
      process.emit(signal, signal);
      vi.advanceTimersByTime(1_000);
      await new Promise((resolve) => setImmediate(resolve));
    }
    expect([printed.includes("stopping"), exits]).toEqual([false, []]);
    end(supervisor);
    await stopsCleanly();
    expect(supervisor.reports).toEqual([{ kind: "listening" }, "disconnects"]);
  });

  test.each(ENDS)("stops %s, even during startup", async (_, end) => {
    const supervisor = supervise();
    whileStarting = () => end(supervisor);
    await (await start()).stopsCleanly();
  });

  test("reloads its files on SIGHUP like any other node", async () => {
    const { disconnect } = supervise();
    const { stopsCleanly } = await start();
    process.emit("SIGHUP", "SIGHUP");
    expect(printed.slice(-2)).toEqual(["certificates", "tokens"]);
    disconnect();
    await stopsCleanly();
  });

  test("reports a start failure to its supervisor", async () => {
    const { reports } = supervise();
    startFailure = new CommandError(ExitStatus.usage, "no such id");
    await (await start()).ended;
    expect(reports).toEqual([{ kind: "failed", message: "no such id", exitStatus: 2 }, "disconnects"]);
  });
});

test.each(["stdout", "stderr"] as const)("SIGHUP stops the node if %s is a terminal", async (name) => {
  replace(process[name], "isTTY", true);
  const { stopsCleanly } = await start();
  process.emit("SIGHUP", "SIGHUP");
  await turnsUntil(() => printed.includes("stop"));
  expect(printed).toEqual(["listening", "stopping", "stop"]);
  await stopsCleanly();
});

test.each([
  { isTerminal: true, asJson: false, form: "plain text" },
  { isTerminal: true, asJson: true, form: "JSON" },
  { isTerminal: false, asJson: false, form: "JSON" },
])("logs in $form (terminal: $isTerminal, --json: $asJson)", async ({ isTerminal, asJson, form }) => {
  const shown: string[] = [];
  replace(process.stdout, "isTTY", isTerminal);
  replace(process.stdout, "write", (text: string) => {
    shown.push(stripVTControlCharacters(text));
    if (text.includes("listening")) printed.push("listening");
  });
  const { stopsCleanly } = await start("info", asJson);
  const words = /info {3}listening {2}address=127.0.0.1:1 httpAddress=127.0.0.1:2 etcdAddress=127.0.0.1:3\n$/;
  const fields = { node: "1", pid: process.pid, address: { port: 1 }, etcdAddress: { port: 3 } };
  expect({ shown, logged }).toMatchObject(
    form === "JSON" ? { shown: [], logged: [fields] } : { shown: [expect.stringMatching(words)], logged: [] },
  );
  process.emit("SIGTERM", "SIGTERM");
  await stopsCleanly();
});

test("logs at the configured level until another is requested", async () => {
  const watchers = new Set<() => void>();
  replace(fs, "watchFile", (_: string, _options: object, poll: () => void) => watchers.add(poll));
  replace(fs, "unwatchFile", (_: string, poll: () => void) => watchers.delete(poll));
  const { config, stopsCleanly } = await start("debug");
  expect(startedWith).toMatchObject(config);
  const changeTo = async (level: string) => {
    printed = [];
    await startedWith?.logLevel?.change(level);
    for (const poll of watchers) poll();
    await says("log level changed");
  };
  startedWith?.logger?.debug({}, "at first");
  await changeTo("warn");
  startedWith?.logger?.info({}, "below the level");
  reportDropped(7);
  await changeTo("configured");
  startedWith?.logger?.debug({}, "again");
  expect(logged).toMatchObject([
    { msg: "listening" },
    { msg: "at first" },
    { msg: "log level changed" },
    { level: 40, dropped: 7, msg: expect.stringContaining("lines were dropped") },
    { msg: "log level changed" },
    { msg: "again" },
  ]);
  process.emit("SIGTERM", "SIGTERM");
  await stopsCleanly();
  expect(watchers.size).toBe(0);
});

test("the forced-exit timer does not keep the process alive", async () => {
  const { stopsCleanly } = await start();
  const timers = vi.spyOn(globalThis, "setTimeout");
  process.emit("SIGTERM", "SIGTERM");
  await stopsCleanly();
  expect(timers.mock.results.map(({ value }) => value.hasRef())).toEqual([false]);
});

test("a second signal exits without waiting for a hung node", async () => {
  const { ended } = await start();
  process.emit("SIGINT", "SIGINT");
  await says("stop");
  vi.advanceTimersByTime(1_000);
  process.emit("SIGINT", "SIGINT");
  expect(exits).toEqual([ExitStatus.failed]);
  finishStop();
  await ended;
});

test("a fatal error is reported at once, even if stopping hangs", async () => {
  const { ended, leaves } = await start();
  fail(new Error("no disk"));
  const error = await ended;
  expect(error).toBeInstanceOf(CommandError);
  expect(error).toMatchObject({ exitStatus: ExitStatus.failed, message: expect.stringContaining("no disk") });
  expect([printed.slice(-2), leaves()]).toEqual([["the node has failed permanently", "stop"], NOTHING]);
  expect(logged.at(-1)).toMatchObject({ level: 50, err: { message: "no disk" } });
  // Nothing awaits the stop any more, so this must not become an unhandled rejection.
  finishStop(new Error("closing failed too"));
});

test("a failed start reports its cause and leaves no listeners", async () => {
  startFailure = Object.assign(new Error("EACCES: permission denied"), { code: "EACCES" });
  const { ended, leaves } = await start();
  expect(await ended).toMatchObject({
    name: "CommandError",
    exitStatus: ExitStatus.failed,
    reason: "EACCES",
    message: "the data folder cannot be used: EACCES: permission denied",
  });
  expect([printed, leaves()]).toEqual([[], NOTHING]);
});
