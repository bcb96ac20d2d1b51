// Tests how a command under a lock ends when the lock is lost or a stop is requested. These tests run real shell commands.

import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { runLocked } from "../../../src/cli/processes/locked-command.js";
import { listenForStop } from "../../../src/cli/processes/stop-signals.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

const LONG_MS = 60_000;

interface Circumstances {
  readonly marginMs?: number;
  /** The signal that is aborted before the command starts. */
  readonly fired?: "lost" | "first";
  /** If false, the command shares the terminal's session. */
  readonly ownSession?: boolean;
}

function start(script: string, { marginMs = LONG_MS, fired, ownSession = true }: Circumstances = {}) {
  const folder = temporaryFolder();
  const [lost, first, second] = [new AbortController(), new AbortController(), new AbortController()];
  if (fired !== undefined) ({ lost, first })[fired].abort();
  const lock = { key: "jobs/1", revision: 7n, signal: lost.signal, lease: { marginMs } };
  const notes: string[] = [];
  const ended = runLocked(
    ["sh", "-c", `cd '${folder}'; ${script}`],
    lock,
    { first: first.signal, second: second.signal },
    { ownSession, note: (text) => void notes.push(text) },
  );
  const isReady = () => vi.waitFor(() => expect(existsSync(join(folder, "ready"))).toBe(true), LONG_MS);
  return { folder, notes, ended, lost, first, second, isReady };
}

const UNTIL_KILLED = "touch ready; while :; do sleep 0.02; done";
const CLEANS_UP = `trap 'echo clean > out; exit 3' TERM; ${UNTIL_KILLED}`;
const IGNORES_SIGTERM = `trap 'touch asked' TERM; ${UNTIL_KILLED}`;

test("the command gets the lock's variables, and its exit status is returned", async () => {
  const { folder, ended } = start("echo $PLACEMENT_LOCK_KEY $PLACEMENT_LOCK_REVISION > out; exit 9");
  expect(await ended).toBe(9);
  expect(readFileSync(join(folder, "out"), "utf8")).toBe("jobs/1 7\n");
});

test("a command that cannot be run is a usage error", async () => {
  const { signal } = new AbortController();
  const lock = { key: "jobs/1", revision: 7n, signal, lease: { marginMs: LONG_MS } };
  const ended = runLocked(
    ["/no/such/command"],
    lock,
    { first: signal, second: signal },
    { ownSession: true, note: () => {} },
  );
  await expect(ended).rejects.toMatchObject({ exitStatus: 2, message: expect.stringContaining("/no/such") });
});

describe("graceful termination", () => {
  test.each(["lost", "first"] as const)(
    "the command can clean up when the %s signal is aborted",
    async (name) => {
      const command = start(CLEANS_UP);
      await command.isReady();
      command[name].abort();
      expect(await command.ended).toBe(3);
      expect(readFileSync(join(command.folder, "out"), "utf8")).toBe("clean\n");
    },
  );
});

describe("the command's children", () => {
  // The shell exits at once, but the child that it waits for does not.
  const CHILD_CLEANS_UP = `sh -c "trap 'sleep 0.1; echo clean > out; exit' TERM; ${UNTIL_KILLED}"; true`;
  test.each(["lost", "first"] as const)(
    "children exit before the lock is released when the %s signal is aborted",
    async (name) => {
      const command = start(CHILD_CLEANS_UP);
      await command.isReady();
      command[name].abort();
      expect(await command.ended).toBe(128 + 15);
      expect(readFileSync(join(command.folder, "out"), "utf8")).toBe("clean\n");
    },
  );

  test.runIf(process.platform === "linux")("waits for a child in its own process group too", async () => {
    const command = start(`timeout 60 ${CHILD_CLEANS_UP}`);
    await command.isReady();
    command.first.abort();
    expect(await command.ended).toBe(128 + 15);
    expect(readFileSync(join(command.folder, "out"), "utf8")).toBe("clean\n");
  });
});

test("waits for a command that it may not signal, as under sudo", async () => {
  const command = start("touch ready; until [ -e go ]; do sleep 0.02; done; exit 9");
  await command.isReady();
  const kill = vi.spyOn(process, "kill").mockImplementation(() => {
    throw Object.assign(new Error("kill EPERM"), { code: "EPERM" });
  });
  onTestFinished(() => kill.mockRestore());
  command.first.abort();
  kill.mockRestore();
  writeFileSync(join(command.folder, "go"), "");
  expect(await command.ended).toBe(9);
  expect(command.notes).toEqual(["sh cannot be terminated: kill EPERM"]);
});

describe.each([true, false])("own session: %s", (ownSession) => {
  test("kills the command after the lock is lost, before another client can get it", async () => {
    const command = start(IGNORES_SIGTERM, { marginMs: 200, ownSession });
    await command.isReady();
    command.lost.abort();
    expect(await command.ended).toBe(128 + 9);
  });

  test.each(["lost", "first"] as const)(
    "terminates the command if the %s signal was aborted before it started",
    async (fired) => {
      expect(await start(UNTIL_KILLED, { fired, ownSession }).ended).toBe(128 + 15);
    },
  );

  test("a second stop request kills the command", async () => {
    const command = start(IGNORES_SIGTERM, { ownSession });
    await command.isReady();
    command.first.abort();
    await vi.waitFor(() => expect(existsSync(join(command.folder, "asked"))).toBe(true), LONG_MS);
    command.second.abort();
    expect(await command.ended).toBe(128 + 9);
  });
});

test("a Ctrl-C that is delivered twice, as through npm, counts as one request", () => {
  const now = vi.spyOn(performance, "now").mockReturnValue(5_000);
  const signals = listenForStop();
  onTestFinished(() => {
    now.mockRestore();
    signals.release();
  });
  process.emit("SIGHUP", "SIGHUP");
  now.mockReturnValue(5_999);
  process.emit("SIGHUP", "SIGHUP");
  expect(signals.first.aborted, "the first request").toBe(true);
  expect(signals.second.aborted, "a second request").toBe(false);
  now.mockReturnValue(6_000);
  process.emit("SIGHUP", "SIGHUP");
  expect(signals.second.aborted).toBe(true);
});

test("an ignored signal keeps a listener, so that it cannot end the process", () => {
  const before = process.listenerCount("SIGINT");
  const signals = listenForStop(["SIGINT"]);
  onTestFinished(() => signals.release());
  expect(process.listenerCount("SIGINT")).toBe(before + 1);
});

test("the first signal that is not ignored sets the status; release() stops listening", () => {
  const [deaf, signals] = [listenForStop(["SIGHUP"]), listenForStop()];
  onTestFinished(() => {
    deaf.release();
    signals.release();
  });
  const before = process.listenerCount("SIGHUP");
  process.emit("SIGHUP", "SIGHUP");
  expect([deaf.first.aborted, signals.first.aborted, signals.exitStatus]).toEqual([false, true, 128 + 1]);
  process.emit("SIGTERM", "SIGTERM");
  expect([deaf.exitStatus, signals.exitStatus]).toEqual([128 + 15, 128 + 1]);
  signals.release();
  expect(process.listenerCount("SIGHUP")).toBe(before - 1);
});
