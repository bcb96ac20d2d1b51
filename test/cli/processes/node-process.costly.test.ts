// A node as a child process: where its log goes, and what is reported when it exits at once. A real child always exits at once
// here, because src/ has no program to run.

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
import { ChildNode } from "../../../src/cli/processes/node-process.js";
import { soon } from "../../store/memory-node.js";
import { openFiles } from "../../support/open-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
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

test("rotates a long log at each start and appends to a short one", async () => {
  const logFile = join(temporaryFolder(), "logs", "node-1.jsonl");
  mkdirSync(dirname(logFile));
  const start = async () => {
    const node = ChildNode.start({ name: "node 1", args: [], logFile });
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

test("does not inherit node settings from the environment", async () => {
  const logFile = join(temporaryFolder(), "node-1.jsonl");
  vi.stubEnv("PLACEMENT_LISTEN", "127.0.0.1:1");
  vi.stubEnv("PLACEMENT_ENDPOINTS", "127.0.0.1:2");
  vi.stubEnv("NODE_OPTIONS", "--import=data:text/javascript,console.log(Object.keys(process.env).join())");
  onTestFinished(() => {
    vi.unstubAllEnvs();
  });
  const node = ChildNode.start({ name: "node 1", args: [], logFile });
  await expect(node.listening).rejects.toThrow("while starting");
  const log = readFileSync(logFile, "utf8");
  expect(log).toContain("PLACEMENT_ENDPOINTS");
  expect(log).not.toContain("PLACEMENT_LISTEN");
});

test("times out a slow start, kills a slow stop, and leaves no timer behind", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(() => {
    vi.useRealTimers();
  });
  const logFile = join(temporaryFolder(), "logs", "node-1.jsonl");
  const newProcess = () => ChildNode.start({ name: "node 1", args: [], logFile });

  const inTime = newProcess();
  expect(await inTime.stop(60_000)).toBe(true);
  await expect(inTime.listening).rejects.toThrow("while starting");
  expect([inTime.diedUnexpectedly, vi.getTimerCount()]).toEqual([false, 0]);

  const late = newProcess();
  const stopped = late.stop(60_000);
  // The process has had no time to do anything yet.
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

describe("a fake child process", () => {
  function start(behaviour: Behaviour = {}, kind = ChildNode) {
    const nodes = standInForNodes(behaviour);
    const logFile = join(temporaryFolder(), "node-1.jsonl");
    const node = kind.start({ name: "node 1", args: ["--id", "1"], logFile });
    const [standIn] = nodes;
    if (standIn === undefined) throw new Error("no process was started");
    onTestFinished(() => node.kill());
    return { node, standIn };
  }

  test.runIf(process.platform === "linux")("the parent does not keep the log file open", () => {
    expect(openFiles(start().node.logFile)).toEqual([]);
  });

  test("only a listening report resolves the start and clears its timeout", async () => {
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

  test("a spawn error counts as an exit, but a kill error does not", async () => {
    const { node, standIn } = start();
    standIn.child.emit("error", new Error("kill EPERM"));
    expect(node.isRunning).toBe(true);

    const never = start({ started: () => {} });
    Object.assign(never.standIn.child, { pid: undefined }).emit("error", new Error("spawn EAGAIN"));
    expect(never.node.isRunning).toBe(false);
    await expect(never.node.listening).rejects.toThrow("node 1 could not be started");
  });

  test("stops gracefully by signal if the IPC channel is closed", async () => {
    const { node, standIn } = start();
    Object.assign(standIn.child, { connected: false });
    expect(await node.stop(60_000)).toBe(true);
    expect(node).toMatchObject({ exit: { code: 0, signal: null }, diedUnexpectedly: false });
  });

  test("a channel that closes during the stop message does not throw", async () => {
    const { node, standIn } = start();
    const send = vi.spyOn(standIn.child, "send");
    await node.stop(60_000);
    expect(send.mock.calls).toEqual([[{ kind: "stop" }, expect.any(Function)]]);
  });

  test("stop() resolves only after a timed-out process has exited", async () => {
    const { node } = start({ stopped: () => {} });
    expect([await node.stop(1), node.exit]).toEqual([false, { code: null, signal: "SIGKILL" }]);
  });

  test("a failed start causes no unhandled rejection", async () => {
    const { node } = start({ started: (standIn) => standIn.end(1) });
    await node.exited;
    expect(node.diedUnexpectedly).toBe(true);
  });

  test.each([
    [16 * 1024 * 1024, false],
    [16 * 1024 * 1024 + 1, true],
  ])("rotates a log of %d bytes: %s", async (bytes, isRotated) => {
    const { node } = start();
    truncateSync(node.logFile, bytes);
    await ChildNode.start({ name: "node 1", args: [], logFile: node.logFile }).kill();
    expect(existsSync(`${node.logFile}.old`)).toBe(isRotated);
  });

  test("kill() waits for the exit and does not count it as unexpected", async () => {
    const { node } = start();
    await node.kill();
    expect(node).toMatchObject({ exit: { code: null, signal: "SIGKILL" }, diedUnexpectedly: false });
  });

  test("kills running children at exit, but not those that have exited", async () => {
    const exit = emitterOf("exit");
    // The module is loaded again so that its exit handler can be told apart from others.
    const again = "../../../src/cli/processes/node-process.js?again";
    const { ChildNode: kind }: { ChildNode: typeof ChildNode } = await import(again);
    const [runs, ended] = [start({}, kind), start({}, kind)];
    await ended.node.stop(60_000);
    const kill = vi.spyOn(ended.standIn.child, "kill");
    exit(1);
    expect(runs.standIn.ending).toBe("SIGKILL");
    expect(kill).not.toHaveBeenCalled();
  });
});
