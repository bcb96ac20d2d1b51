// `placement-center start` in this process, with a stand-in for the node itself: what signals do to it, how its end is told, and what is
// left behind then.

import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { CommandError, ExitStatus } from "../../src/cli/exit-status.js";
import type { runNode } from "../../src/cli/run-node.js";
import { temporaryFolder } from "../placement/kv/support.js";
import { turnsUntil } from "../placement/memory-node.js";

const SERVER = "../../src/placement/server.js";
const LOG_OUTPUT = "../../src/cli/log/log-output.js";
const RUN_NODE = "../../src/cli/run-node.js";
const SIGNALS = ["SIGTERM", "SIGINT", "SIGHUP"] as const;

/** What happens, in order: what the node is asked, and what is logged. */
let said: string[] = [];
let exits: unknown[] = [];
let startFailure: Error | undefined;
let fail = (_: Error): void => {};
let finishStop = (): void => {};

async function startPlacementCenter() {
  if (startFailure !== undefined) throw startFailure;
  return {
    address: { host: "127.0.0.1", port: 1 },
    fatal: new Promise<Error>((resolve) => {
      fail = resolve;
    }),
    reloadTls: async () => said.push("certificates"),
    reloadAccess: async () => said.push("tokens"),
    stop: () => {
      said.push("stop");
      return new Promise<void>((resolve) => {
        finishStop = resolve;
      });
    },
  };
}

/** Of this process, until the test is over. */
function replace(name: "send" | "connected" | "disconnect" | "exit", value: unknown): void {
  const real = process[name];
  Reflect.set(process, name, value);
  onTestFinished(() => void Reflect.set(process, name, real));
}

beforeEach(() => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
  vi.doMock(SERVER, () => ({ startPlacementCenter }));
  const write = (line: string) => void said.push(JSON.parse(line).msg);
  vi.doMock(LOG_OUTPUT, () => ({ logToStandardOutput: () => ({ write }) }));
  [said, exits, startFailure] = [[], [], undefined];
  // Nobody watches over this node, and the test is not to end with it.
  replace("send", undefined);
  replace("disconnect", () => {});
  replace("exit", (code: unknown) => void exits.push(code));
});
afterEach(() => {
  vi.useRealTimers();
  vi.doUnmock(SERVER);
  vi.doUnmock(LOG_OUTPUT);
});

/** Not for a number of turns: the disk takes as many as it likes. */
async function says(what: string): Promise<void> {
  while (!said.includes(what)) await new Promise((resolve) => setImmediate(resolve));
}

const listeners = () => [...SIGNALS, "message", "disconnect"].map((event) => process.listenerCount(event));

async function start() {
  const before = listeners();
  const dataDir = temporaryFolder(onTestFinished);
  const { runNode: run }: { runNode: typeof runNode } = await import(RUN_NODE);
  const config = { id: 1n, clusterId: "c", dataDir, listen: "127.0.0.1:1" };
  const ended = run(config, "info", true).then(
    () => "ended",
    (error: unknown) => error,
  );
  if (startFailure === undefined) await says("listening");
  return { ended, leaves: () => listeners().map((count, at) => count - (before[at] ?? 0)) };
}

const NOTHING = [0, 0, 0, 0, 0];

test("a node reads its files again at SIGHUP, and has ended when all of it has, at the latest seconds later", async () => {
  const { ended, leaves } = await start();
  process.emit("SIGHUP", "SIGHUP");
  expect(said.slice(-3)).toEqual(["reading certificates and tokens again", "certificates", "tokens"]);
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

test("one that another process watches over leaves what a terminal sends to that, and still ends when it is told to", async () => {
  const reports: unknown[] = [];
  replace("send", (report: unknown) => void reports.push(report));
  replace("connected", true);
  // That of this process has to keep it.
  const unref = process.channel && vi.spyOn(process.channel, "unref").mockImplementation(() => {});
  onTestFinished(() => unref?.mockRestore());
  const [messages, disconnects] = [process.listeners("message"), process.listeners("disconnect")];
  onTestFinished(() => {
    for (const listener of process.listeners("message")) {
      if (!messages.includes(listener)) process.off("message", listener);
    }
    for (const listener of process.listeners("disconnect")) {
      if (!disconnects.includes(listener)) process.off("disconnect", listener);
    }
  });
  const { ended } = await start();
  expect(reports).toEqual([{ kind: "listening" }]);
  for (const signal of ["SIGINT", "SIGINT", "SIGHUP"] as const) {
    process.emit(signal, signal);
    vi.advanceTimersByTime(1_000);
    await new Promise((resolve) => setImmediate(resolve));
  }
  expect([said.includes("stopping"), exits]).toEqual([false, []]);
  process.emit("SIGTERM", "SIGTERM");
  await says("stop");
  finishStop();
  expect(await ended).toBe("ended");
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
  expect([said.slice(-2), leaves()]).toEqual([["the node has failed for good", "stop"], NOTHING]);
});

test("one that cannot start says why, and leaves nothing", async () => {
  startFailure = Object.assign(new Error("EACCES: permission denied"), { code: "EACCES" });
  const { ended, leaves } = await start();
  expect(await ended).toMatchObject({
    ...{ name: "CommandError", exitStatus: ExitStatus.failed, reason: "EACCES" },
    message: "the data folder cannot be used: EACCES: permission denied",
  });
  expect([said, leaves()]).toEqual([[], NOTHING]);
});
