// Which processes of a locked command are signalled, and when. The processes, the process table and the time are all fake.

import childProcess, { ChildProcess, type SpawnOptions } from "node:child_process";
import { getEventListeners } from "node:events";
import fs from "node:fs";
import { describe, expect, test, vi } from "vitest";
import { runLocked } from "../../../src/cli/processes/locked-command.js";
import { replace, simulateTime, systemError } from "../surroundings.js";

const PID = 100;
const MARGIN_MS = 4_000;

/** Lines of `/proc/PID/stat`: name, state, parent, group and session. */
const COMMAND = "100 (sh) S 1 100 100 0";
const IN_ITS_GROUP = "101 (sleep) S 100 100 100 0";
const IN_ANOTHER_GROUP = "102 (odd) name) S 100 102 100 0";
const STRANGER = "200 (daemon) S 100 200 200 0";

function start({ ownSession = true, hasTable = true } = {}) {
  simulateTime();
  const child = Object.assign(new ChildProcess(), { pid: PID });
  const spawn = vi.fn((_file: string, _args: readonly string[], _options: SpawnOptions) => child);
  replace(childProcess, "spawn", spawn);
  const system = { processes: [COMMAND, STRANGER], refusal: "" };
  const sent: string[] = [];
  replace(process, "kill", (target: number, signal: string | 0) => {
    if (system.refusal !== "") throw systemError(system.refusal);
    if (signal !== 0) sent.push(`${signal} to ${target} at ${performance.now()} ms`);
  });
  standInForProcessTable(hasTable ? () => system.processes : undefined);

  const [lost, first, second] = [new AbortController(), new AbortController(), new AbortController()];
  const notes: string[] = [];
  let status: number | undefined;
  void runLocked(
    ["sh", "-c", "work"],
    { key: "jobs/1", revision: 7n, signal: lost.signal, lease: { marginMs: MARGIN_MS } },
    { first: first.signal, second: second.signal },
    { ownSession, note: (text) => void notes.push(text) },
  ).then((ended) => {
    status = ended;
  });
  return {
    spawn,
    system,
    sent,
    notes,
    lost,
    first,
    second,
    exit: (how: number | NodeJS.Signals, ...leftBehind: readonly string[]) => {
      const [exitCode, signalCode] = typeof how === "number" ? [how, null] : [null, how];
      system.processes = [STRANGER, ...leftBehind];
      Object.assign(child, { exitCode, signalCode }).emit("exit", exitCode, signalCode);
    },
    /** Returns undefined while the command is still being waited for. */
    statusAfter: async (ms: number) => {
      await vi.advanceTimersByTimeAsync(ms);
      return status;
    },
    left: () => ({
      timers: vi.getTimerCount(),
      listeners: [lost, first, second].flatMap(({ signal }) => getEventListeners(signal, "abort")).length,
    }),
  };
}

/** Fakes `/proc`, which also lists a process that is gone by the time it is read. Pass undefined for a system without `/proc`. */
function standInForProcessTable(lines: (() => readonly string[]) | undefined): void {
  const pidOf = (line: string) => line.split(" ")[0];
  const files = {
    existsSync: () => lines !== undefined,
    readdirSync: () => ["self", "99", ...(lines?.() ?? []).map(pidOf)],
    readFileSync: (path: string) => {
      const found = lines?.().find((line) => path === `/proc/${pidOf(line)}/stat`);
      if (found === undefined) throw systemError("ENOENT");
      return found;
    },
  };
  for (const name of ["existsSync", "readdirSync", "readFileSync"] as const) {
    const real = fs[name];
    replace(fs, name, (path: unknown, ...more: readonly unknown[]): unknown =>
      String(path).startsWith("/proc") ? files[name](String(path)) : Reflect.apply(real, fs, [path, ...more]),
    );
  }
}

const NOTHING = { timers: 0, listeners: 0 };

describe.each([
  { ownSession: true, target: -PID },
  { ownSession: false, target: PID },
])("own session: $ownSession", ({ ownSession, target }) => {
  test("the command inherits this process's standard streams and environment", () => {
    const env = { ...process.env, PLACEMENT_LOCK_KEY: "jobs/1", PLACEMENT_LOCK_REVISION: "7" };
    expect(start({ ownSession }).spawn.mock.calls).toEqual([
      ["sh", ["-c", "work"], { stdio: "inherit", detached: ownSession, env }],
    ]);
  });

  test("leaves children running when the command exits by itself", async () => {
    const command = start({ ownSession });
    command.exit(0, IN_ITS_GROUP);
    expect(await command.statusAfter(0)).toBe(0);
    expect([command.sent, command.left()]).toEqual([[], NOTHING]);
  });

  test("waits indefinitely while the lock is held, and half the margin once it is lost", async () => {
    const command = start({ ownSession });
    command.first.abort();
    await command.statusAfter(60_000);
    command.lost.abort();
    await command.statusAfter(60_000);
    expect(command.sent).toEqual([
      `SIGTERM to ${target} at 0 ms`,
      `SIGTERM to ${target} at 60000 ms`,
      `SIGKILL to ${target} at ${60_000 + MARGIN_MS / 2} ms`,
    ]);
  });

  test("sends no late SIGKILL if the command exits in time", async () => {
    const command = start({ ownSession });
    command.lost.abort();
    command.exit(3);
    expect([await command.statusAfter(0), command.left()]).toEqual([3, NOTHING]);
  });

  test("ignores ESRCH from a command that has just exited", () => {
    const command = start({ ownSession });
    command.system.refusal = "ESRCH";
    command.first.abort();
    expect(command.notes).toEqual([]);
  });
});

test.each([
  [0, 0],
  ["SIGKILL", 128 + 9],
] as const)(
  "without its own session, never signals a reusable pid after an exit with %s",
  async (how, status) => {
    const command = start({ ownSession: false });
    command.exit(how, IN_ITS_GROUP);
    command.first.abort();
    expect([await command.statusAfter(0), command.sent]).toEqual([status, []]);
  },
);

test("signals each process group of the session once, and no others", () => {
  const command = start();
  command.system.processes.push(IN_ITS_GROUP, IN_ANOTHER_GROUP);
  command.first.abort();
  expect(command.sent).toEqual(["SIGTERM to -100 at 0 ms", "SIGTERM to -102 at 0 ms"]);
});

test("EPERM for one process group does not skip the next", () => {
  const command = start();
  command.system.processes.push(IN_ANOTHER_GROUP);
  command.system.refusal = "EPERM";
  command.first.abort();
  expect(command.notes).toHaveLength(2);
});

describe("processes left in the session after a signal ends the command", () => {
  test.each<[string, Partial<Record<"lost" | "second", number>>, number]>([
    ["are killed after ten seconds", {}, 10_000],
    ["are killed within the margin if the lock was lost", { lost: 0 }, MARGIN_MS / 2],
    ["are killed within the margin if the lock is lost meanwhile", { lost: 1_000 }, 1_000 + MARGIN_MS / 2],
    ["are killed at once on a second stop request", { second: 1_000 }, 1_000],
  ])("leftovers %s", async (_, firesAtMs, killedAtMs) => {
    const command = start();
    for (const name of ["lost", "second"] as const) {
      if (name in firesAtMs) setTimeout(() => command[name].abort(), firesAtMs[name]);
    }
    command.first.abort();
    await command.statusAfter(0);
    command.exit(3, IN_ANOTHER_GROUP);
    expect(await command.statusAfter(11_000)).toBeUndefined();
    expect(command.sent.find((sent) => sent.startsWith("SIGKILL"))).toBe(
      `SIGKILL to -102 at ${killedAtMs} ms`,
    );
    command.system.processes = [STRANGER];
    expect([await command.statusAfter(100), command.left()]).toEqual([3, NOTHING]);
  });
});

test("does not wait for zombie processes", async () => {
  const command = start();
  command.first.abort();
  command.exit(3, "101 (sleep) Z 1 100 100 0", "102 (sleep) X 1 102 100 0");
  expect(await command.statusAfter(0)).toBe(3);
});

test("without /proc, signals the process group and waits until it is gone", async () => {
  const command = start({ hasTable: false });
  command.first.abort();
  command.exit(3);
  expect([await command.statusAfter(100), command.sent]).toEqual([undefined, ["SIGTERM to -100 at 0 ms"]]);
  command.system.refusal = "EPERM";
  expect(await command.statusAfter(100)).toBeUndefined();
  command.system.refusal = "ESRCH";
  expect(await command.statusAfter(100)).toBe(3);
});
