// `placement-center start` in this process, with a stand-in for the node itself: what signals do to it, how its end is told, and what is
// left behind then.

import fs from "node:fs";
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from "vitest";
import type { LogLevel } from "../../src/cli/config/settings.js";
import { CommandError, ExitStatus } from "../../src/cli/exit-status.js";
import type { runNode } from "../../src/cli/run-node.js";
import type { PlacementConfig } from "../../src/placement/config.js";
import { temporaryFolder } from "../placement/kv/support.js";
import { turnsUntil } from "../placement/memory-node.js";
import { emitterOf, replace } from "./surroundings.js";

const SERVER = "../../src/placement/server.js";
const LOG_OUTPUT = "../../src/cli/log/log-output.js";
const RUN_NODE = "../../src/cli/run-node.js";
const SIGNALS = ["SIGTERM", "SIGINT", "SIGHUP"] as const;

/** What happens, in order: what the node is asked, and what is logged. */
let said: string[] = [];
let logged: object[] = [];
let exits: unknown[] = [];
let startedWith: PlacementConfig | undefined;
let whileStarting = (): void => {};
let tellDropped = (_: number): void => {};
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
    reloadTls: async () => said.push("certificates"),
    reloadAccess: async () => said.push("tokens"),
    stop: () => {
      said.push("stop");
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
    said.push(JSON.parse(line).msg);
  };
  const logToStandardOutput = (onResume: typeof tellDropped) => {
    tellDropped = onResume;
    return { write };
  };
  vi.doMock(LOG_OUTPUT, () => ({ logToStandardOutput }));
  [said, logged, exits, startFailure, whileStarting] = [[], [], [], undefined, () => {}];
  // Nobody watches over this node, and the test is not to end with it.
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

/** Not for a number of turns: the disk takes as many as it likes. */
async function says(what: string): Promise<void> {
  while (!said.includes(what)) await new Promise((resolve) => setImmediate(resolve));
}

const listeners = () => [...SIGNALS, "message", "disconnect"].map((event) => process.listenerCount(event));

async function start(level: LogLevel = "info", asJson = true) {
  const before = listeners();
  const dataDir = temporaryFolder(onTestFinished);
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

test("a node reads its files again at SIGHUP, and has ended when all of it has, at the latest seconds later", async () => {
  const { ended, leaves } = await start();
  process.emit("SIGHUP", "SIGHUP");
  expect(said.slice(-3)).toEqual(["reloading certificates and tokens", "certificates", "tokens"]);
  process.emit("SIGTERM", "SIGTERM");
  await says("stop");
  await turnsUntil(() => said.includes("stopped"));
  expect(said.slice(-2)).toEqual(["stopping", "stop"]);
  finishStop();
  expect([await ended, said.at(-1), leaves()]).toEqual(["ended", "stopped", NOTHING]);
  process.emit("SIGHUP", "SIGHUP");
  expect(said.at(-1)).toBe("stopped");
  vi.advanceTimersByTime(4_999);
  expect(exits).toEqual([]);
  vi.advanceTimersByTime(1);
  expect(exits).toEqual([undefined]);
});

describe("one that another process watches over", () => {
  function supervise() {
    const reports: unknown[] = [];
    replace(process, "send", (report: unknown) => void reports.push(report));
    replace(process, "connected", true);
    replace(process, "disconnect", () => void reports.push("disconnects"));
    // That of this process has to keep it.
    const channel = { unref: vi.fn() };
    if (process.channel) replace(process.channel, "unref", channel.unref);
    else replace(process, "channel", channel);
    return { reports, channel, send: emitterOf("message"), disconnect: emitterOf("disconnect") };
  }

  type Supervisor = ReturnType<typeof supervise>;
  const ENDS = Object.entries<(supervisor: Supervisor) => void>({
    "at SIGTERM": () => process.emit("SIGTERM", "SIGTERM"),
    "when that asks for it": ({ send }) => send({ kind: "stop" }),
    "when that is gone": ({ disconnect }) => disconnect(),
  });

  test.each(ENDS)("leaves what a terminal sends to that, and ends %s", async (_, end) => {
    const supervisor = supervise();
    replace(process.stderr, "isTTY", true);
    const { stopsCleanly } = await start();
    expect(supervisor.reports).toEqual([{ kind: "listening" }]);
    expect(supervisor.channel.unref, "the channel alone keeps no process").toHaveBeenCalled();
    for (const message of [null, "stop", { kind: "other" }]) supervisor.send(message);
    for (const signal of ["SIGINT", "SIGINT", "SIGHUP"] as const) {
      process.emit(signal, signal);
      vi.advanceTimersByTime(1_000);
      await new Promise((resolve) => setImmediate(resolve));
    }
    expect([said.includes("stopping"), exits]).toEqual([false, []]);
    end(supervisor);
    await stopsCleanly();
    expect(supervisor.reports).toEqual([{ kind: "listening" }, "disconnects"]);
  });

  test.each(ENDS)("ends %s, also if that was while it started", async (_, end) => {
    const supervisor = supervise();
    whileStarting = () => end(supervisor);
    await (await start()).stopsCleanly();
  });

  test("reads its files again at SIGHUP, as any other does", async () => {
    const { disconnect } = supervise();
    const { stopsCleanly } = await start();
    process.emit("SIGHUP", "SIGHUP");
    expect(said.slice(-2)).toEqual(["certificates", "tokens"]);
    disconnect();
    await stopsCleanly();
  });

  test("tells it why it cannot start", async () => {
    const { reports } = supervise();
    startFailure = new CommandError(ExitStatus.usage, "no such id");
    await (await start()).ended;
    expect(reports).toEqual([{ kind: "failed", message: "no such id", exitStatus: 2 }, "disconnects"]);
  });
});

test.each(["stdout", "stderr"] as const)(
  "with a terminal on %s, SIGHUP means that it was closed",
  async (name) => {
    replace(process[name], "isTTY", true);
    const { stopsCleanly } = await start();
    process.emit("SIGHUP", "SIGHUP");
    await turnsUntil(() => said.includes("stop"));
    expect(said).toEqual(["listening", "stopping", "stop"]);
    await stopsCleanly();
  },
);

test.each([
  { isTerminal: true, asJson: false, form: "words" },
  { isTerminal: true, asJson: true, form: "JSON" },
  { isTerminal: false, asJson: false, form: "JSON" },
])("its log is in $form: terminal $isTerminal, --json $asJson", async ({ isTerminal, asJson, form }) => {
  const shown: string[] = [];
  replace(process.stdout, "isTTY", isTerminal);
  replace(process.stdout, "write", (text: string) => {
    shown.push(text);
    if (text.includes("listening")) said.push("listening");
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

test("the node logs at the level that it was started with, until it is asked for another", async () => {
  const watchers = new Set<() => void>();
  replace(fs, "watchFile", (_: string, _options: object, look: () => void) => watchers.add(look));
  replace(fs, "unwatchFile", (_: string, look: () => void) => watchers.delete(look));
  const { config, stopsCleanly } = await start("debug");
  expect(startedWith).toMatchObject(config);
  const changeTo = async (level: string) => {
    said = [];
    await startedWith?.logLevel?.change(level);
    for (const look of watchers) look();
    await says("log level changed");
  };
  startedWith?.logger?.debug({}, "at first");
  await changeTo("warn");
  startedWith?.logger?.info({}, "not worth a line");
  tellDropped(7);
  await changeTo("configured");
  startedWith?.logger?.debug({}, "again");
  expect(logged).toMatchObject([
    ...[{ msg: "listening" }, { msg: "at first" }, { msg: "log level changed" }],
    { level: 40, dropped: 7, msg: expect.stringContaining("lines were dropped") },
    ...[{ msg: "log level changed" }, { msg: "again" }],
  ]);
  process.emit("SIGTERM", "SIGTERM");
  await stopsCleanly();
  expect(watchers.size).toBe(0);
});

test("the timer that ends a process that hangs does not keep one that is done", async () => {
  const { stopsCleanly } = await start();
  const timers = vi.spyOn(globalThis, "setTimeout");
  process.emit("SIGTERM", "SIGTERM");
  await stopsCleanly();
  expect(timers.mock.results.map(({ value }) => value.hasRef())).toEqual([false]);
});

test("who asks twice does not wait for a node that hangs", async () => {
  const { ended } = await start();
  process.emit("SIGINT", "SIGINT");
  await says("stop");
  vi.advanceTimersByTime(1_000);
  process.emit("SIGINT", "SIGINT");
  expect(exits).toEqual([ExitStatus.failed]);
  finishStop();
  await ended;
});

test("one that has failed for good says so at once, whatever hangs in it", async () => {
  const { ended, leaves } = await start();
  fail(new Error("no disk"));
  const error = await ended;
  expect(error).toBeInstanceOf(CommandError);
  expect(error).toMatchObject({ exitStatus: ExitStatus.failed, message: expect.stringContaining("no disk") });
  expect([said.slice(-2), leaves()]).toEqual([["the node has failed permanently", "stop"], NOTHING]);
  expect(logged.at(-1)).toMatchObject({ level: 50, err: { message: "no disk" } });
  // Nobody waits for it any more: this must not end the process as an unhandled rejection.
  finishStop(new Error("it cannot be closed either"));
});

test("one that cannot start says why, and leaves nothing", async () => {
  startFailure = Object.assign(new Error("EACCES: permission denied"), { code: "EACCES" });
  const { ended, leaves } = await start();
  expect(await ended).toMatchObject({
    name: "CommandError",
    exitStatus: ExitStatus.failed,
    reason: "EACCES",
    message: "the data folder cannot be used: EACCES: permission denied",
  });
  expect([said, leaves()]).toEqual([[], NOTHING]);
});
