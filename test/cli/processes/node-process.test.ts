// A node as a process of its own: where its log goes, and what is known of one that ends at once. Started from src/, where there is no
// program to run, it does.

import {
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readFileSync,
  readSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { NodeProcess } from "../../../src/cli/processes/node-process.js";
import { temporaryFolder } from "../../placement/kv/support.js";
import { soon } from "../../placement/memory-node.js";
import { openFiles } from "../../support/open-files.js";
import { type Behaviour, standInForNodes } from "../stand-ins.js";
import { emitterOf, simulateTime } from "../surroundings.js";

const LONG_BYTES = 17 * 1024 * 1024;

function beginningOf(file: string, length: number): string {
  const handle = openSync(file, "r");
  const bytes = Buffer.alloc(length);
  readSync(handle, bytes, 0, length, 0);
  closeSync(handle);
  return bytes.toString();
}

test("a long log is put aside at each start, in place of the one before, and a short one goes on", async () => {
  const logFile = join(temporaryFolder(onTestFinished), "logs", "node-1.jsonl");
  mkdirSync(dirname(logFile));
  const start = async () => {
    const node = NodeProcess.start({ name: "node 1", args: [], logFile });
    await expect(node.listening).rejects.toThrow(
      `node 1 exited with status 1 while starting; its log is ${logFile}`,
    );
    expect(node).toMatchObject({ isRunning: false, diedUnexpectedly: true, exit: { code: 1, signal: null } });
    expect(await node.stop(1)).toBe(true);
  };
  for (const text of ["first", "other"]) {
    writeFileSync(logFile, text);
    truncateSync(logFile, LONG_BYTES);
    await start();
    expect(beginningOf(`${logFile}.old`, text.length)).toBe(text);
  }
  writeFileSync(logFile, "short");
  await start();
  expect([beginningOf(logFile, 5), beginningOf(`${logFile}.old`, 5)]).toEqual(["short", "other"]);
});

test("what is set for a node elsewhere is not set for this one", async () => {
  const logFile = join(temporaryFolder(onTestFinished), "node-1.jsonl");
  vi.stubEnv("PLACEMENT_LISTEN", "127.0.0.1:1");
  vi.stubEnv("PLACEMENT_ENDPOINTS", "127.0.0.1:2");
  vi.stubEnv("NODE_OPTIONS", "--import=data:text/javascript,console.log(Object.keys(process.env).join())");
  onTestFinished(() => {
    vi.unstubAllEnvs();
  });
  const node = NodeProcess.start({ name: "node 1", args: [], logFile });
  await expect(node.listening).rejects.toThrow("while starting");
  const log = readFileSync(logFile, "utf8");
  expect(log).toContain("PLACEMENT_ENDPOINTS");
  expect(log).not.toContain("PLACEMENT_LISTEN");
});

test("one that takes too long is told so, or killed, and whatever way it ends, no timer is left", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(() => {
    vi.useRealTimers();
  });
  const logFile = join(temporaryFolder(onTestFinished), "logs", "node-1.jsonl");
  const newProcess = () => NodeProcess.start({ name: "node 1", args: [], logFile });

  const inTime = newProcess();
  expect(await inTime.stop(60_000)).toBe(true);
  await expect(inTime.listening).rejects.toThrow("while starting");
  expect([inTime.diedUnexpectedly, vi.getTimerCount()]).toEqual([false, 0]);

  const late = newProcess();
  const stopped = late.stop(60_000);
  // It has not come to anything yet.
  vi.advanceTimersByTime(59_999);
  await expect(late.listening).rejects.toThrow("node 1 did not listen within 30 s");
  expect(late.isRunning).toBe(true);
  vi.advanceTimersByTime(1);
  expect([await stopped, late.exit, vi.getTimerCount()]).toEqual([
    false,
    { code: null, signal: "SIGKILL" },
    0,
  ]);
});

describe("with a stand-in for the process", () => {
  function start(behaviour: Behaviour = {}, kind = NodeProcess) {
    const nodes = standInForNodes(behaviour);
    const logFile = join(temporaryFolder(onTestFinished), "node-1.jsonl");
    const node = kind.start({ name: "node 1", args: ["--id", "1"], logFile });
    const [standIn] = nodes;
    if (standIn === undefined) throw new Error("no process was started");
    onTestFinished(() => node.kill());
    return { node, standIn };
  }

  test.each([
    [{}, { UV_THREADPOOL_SIZE: "8", NODE_OPTIONS: "--max-semi-space-size=32" }],
    [
      { UV_THREADPOOL_SIZE: "2", NODE_OPTIONS: "--max-semi-space-size=1" },
      { UV_THREADPOOL_SIZE: "2", NODE_OPTIONS: "--max-semi-space-size=32 --max-semi-space-size=1" },
    ],
  ])("it is tuned for a node, but what is set by hand wins: %o", (byHand: NodeJS.ProcessEnv, env) => {
    for (const name of Object.keys(env)) vi.stubEnv(name, byHand[name]);
    onTestFinished(() => void vi.unstubAllEnvs());
    const { args, options } = start().standIn;
    const [, log] = options.stdio ?? [];
    expect(args).toEqual(["start", "--id", "1"]);
    // Without this process's own options, such as the port of its debugger.
    expect(options).toEqual({
      stdio: ["ignore", log, log, "ipc"],
      execArgv: [],
      env: expect.objectContaining(env),
    });
  });

  test.runIf(process.platform === "linux")("its log is not kept open here", () => {
    expect(openFiles(start().node.logFile)).toEqual([]);
  });

  test("it listens when it says so, whatever else it says, and then has no deadline any more", async () => {
    simulateTime();
    const { node, standIn } = start({ started: () => {} });
    for (const message of [null, { kind: "other" }]) {
      standIn.child.emit("message", message);
    }
    expect(await soon(node.listening.then(() => "listens"))).toBeUndefined();
    standIn.say({ kind: "listening" });
    await node.listening;
    expect(node).toMatchObject({ isRunning: true, exit: undefined, diedUnexpectedly: false });
    expect(vi.getTimerCount()).toBe(0);
  });

  test("one that could not be started at all has ended, unlike one that could not be signalled", async () => {
    const { node, standIn } = start();
    standIn.child.emit("error", new Error("kill EPERM"));
    expect(node.isRunning).toBe(true);

    const never = start({ started: () => {} });
    Object.assign(never.standIn.child, { pid: undefined }).emit("error", new Error("spawn EAGAIN"));
    expect(never.node.isRunning).toBe(false);
    await expect(never.node.listening).rejects.toThrow("node 1 could not be started");
  });

  test("one whose channel is closed is stopped by a signal, and may still clean up", async () => {
    const { node, standIn } = start();
    Object.assign(standIn.child, { connected: false });
    expect(await node.stop(60_000)).toBe(true);
    expect(node).toMatchObject({ exit: { code: 0, signal: null }, diedUnexpectedly: false });
  });

  test("a channel that closes while it is told to stop is no error of this process", async () => {
    const { node, standIn } = start();
    const send = vi.spyOn(standIn.child, "send");
    await node.stop(60_000);
    expect(send.mock.calls).toEqual([[{ kind: "stop" }, expect.any(Function)]]);
  });

  test("one that does not stop in time is gone when that is told", async () => {
    const { node } = start({ stopped: () => {} });
    expect([await node.stop(1), node.exit]).toEqual([false, { code: null, signal: "SIGKILL" }]);
  });

  test("nobody has to wait for it to listen, also if it never does", async () => {
    const { node } = start({ started: (standIn) => standIn.end(1) });
    await node.exited;
    expect(node.diedUnexpectedly).toBe(true);
  });

  test.each([
    [16 * 1024 * 1024, false],
    [16 * 1024 * 1024 + 1, true],
  ])("a log of %d bytes is put aside: %s", async (bytes, isPutAside) => {
    const { node } = start();
    truncateSync(node.logFile, bytes);
    await NodeProcess.start({ name: "node 1", args: [], logFile: node.logFile }).kill();
    expect(existsSync(`${node.logFile}.old`)).toBe(isPutAside);
  });

  test("one that is killed is gone afterwards, as was expected", async () => {
    const { node } = start();
    await node.kill();
    expect(node).toMatchObject({ exit: { code: null, signal: "SIGKILL" }, diedUnexpectedly: false });
  });

  test("none outlives this process, and none that has ended is signalled", async () => {
    const exit = emitterOf("exit");
    // Loaded once more, so that what it does at the exit can be told from what others do.
    const again = "../../../src/cli/processes/node-process.js?again";
    const { NodeProcess: kind }: { NodeProcess: typeof NodeProcess } = await import(again);
    const [runs, ended] = [start({}, kind), start({}, kind)];
    await ended.node.stop(60_000);
    const kill = vi.spyOn(ended.standIn.child, "kill");
    exit(1);
    expect(runs.standIn.ending).toBe("SIGKILL");
    expect(kill).not.toHaveBeenCalled();
  });
});
