// `raft-node lock` with a fake store and a fake command: its timeouts and the order of its steps.

import childProcess, { ChildProcess, type SpawnOptions } from "node:child_process";
import tty from "node:tty";
import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { PlacementError } from "../../../src/client/error.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import { inTime, SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";
import { replace, systemError } from "../surroundings.js";

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
  replace(AbortSignal, "timeout", (ms: number) => {
    const late = new AbortController();
    setTimeout(() => late.abort(), ms);
    return late.signal;
  });
});
afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

interface Entry {
  readonly key: string;
  readonly leaseId: bigint;
}

/** Sets up a store whose other keys never change, and a command that exits with status 9. */
function surround(others: readonly Entry[] = [], onWait = () => {}, grantMs = 0) {
  const steps: string[] = [];
  const started: SpawnOptions[] = [];
  let own: Entry[] = [];
  const node = createRouterTransport(({ service }) =>
    service(KvService, {
      exists: () => ({ revision: 1n }),
      grantLease: () => pause(grantMs).then(() => ({ leaseId: 5n, revision: 1n })),
      set: ({ key }) => {
        own = [{ key, leaseId: 5n }];
        return { revision: 8n, modRevision: 8n };
      },
      range: ({ range }) => {
        const prefix = range?.range.case === "prefix" ? range.range.value : "";
        const entries = [...others, ...own].filter(({ key }) => key.startsWith(prefix));
        return {
          revision: 8n,
          entries: entries.map((entry, at) => ({ ...entry, createRevision: BigInt(at) })),
        };
      },
      watch: async function* (_, { signal }) {
        onWait();
        yield { revision: 8n };
        await new Promise((resolve) => signal.addEventListener("abort", resolve));
      },
      revokeLease: async () => {
        await pause(20);
        own = [];
        steps.push("released");
        return { revoked: true, revision: 9n };
      },
    }),
  );
  callInMemory(() => node);
  replace(childProcess, "spawn", (file: string, args: readonly string[], options: SpawnOptions) => {
    const child = new ChildProcess();
    started.push(options);
    steps.push(`started ${[file, ...args].join(" ")}`);
    void pause(60).then(() => {
      steps.push("ended");
      child.emit("exit", 9, null);
    });
    return child;
  });
  return { steps, started };
}

const lock = (...options: readonly string[]) =>
  inTime(runInProcess("lock", "jobs", "-e", "h:1", ...options, "--", "work", "--json", "-V"));

/** Higher than any process id that systems assign. */
const NO_PROCESS = 2 ** 30;
const HOLDER = { key: "jobs/the\nfirst", leaseId: 4n };
const WAITING = 'jobs: waiting until the holder of "jobs/the\\nfirst" releases the lock';

test("passes options to the command and releases the lock after it exits", async () => {
  const { steps } = surround();
  expect(await lock()).toEqual({ status: 9, lines: [], notes: "jobs: locked at revision 8" });
  expect(steps).toEqual(["started work --json -V", "ended", "released"]);
});

test("--json reports the lock and its fencing token on standard error", async () => {
  surround();
  const { lines, notes } = await lock("--json");
  expect([lines, JSON.parse(notes)]).toEqual([
    [],
    { name: "jobs", key: expect.stringMatching(/^jobs\/5-/), revision: "8" },
  ]);
});

test.each([
  ["linux", undefined, true],
  ["linux", 0, false],
  ["linux", 1, false],
  ["linux", 2, false],
  ["win32", undefined, false],
])(
  "on %s with a terminal on descriptor %s, the command is detached: %s",
  async (platform, terminal, detached) => {
    const { started } = surround();
    replace(tty, "isatty", (descriptor: number) => descriptor === terminal);
    replace(process, "platform", platform);
    await lock();
    expect(started).toMatchObject([{ detached }]);
  },
);

test("leaves the queue when --wait-ms elapses", async () => {
  const { steps } = surround([{ key: "jobs/a-note", leaseId: 0n }, HOLDER]);
  expect(await lock("--wait-ms", "600")).toEqual({
    status: ExitStatus.refused,
    lines: [],
    notes: `${WAITING}\njobs: not locked: another client holds it`,
  });
  expect(performance.now()).toSatisfy((ms: number) => ms >= 600 && ms < 900);
  expect(steps).toEqual(["released"]);
});

test("--wait-ms 0 acquires a free lock even on a slow cluster", async () => {
  surround([], () => {}, 200);
  expect((await lock("--wait-ms", "0")).status).toBe(9);
});

test("does not blame a similarly named lock for a slow cluster", async () => {
  surround([{ key: "jobs-2/first", leaseId: 4n }], () => {}, 200);
  expect(await lock("--wait-ms", "100")).toMatchObject({ status: ExitStatus.unavailable });
});

test.each([[[]], [["--wait-ms", "60000"]]])(
  "a signal cancels the wait and is reported: %j",
  async (options) => {
    const { steps } = surround([HOLDER], () => void process.emit("SIGHUP", "SIGHUP"));
    expect(await lock(...options)).toEqual({
      status: 128 + 1,
      lines: [],
      notes: `${WAITING}\njobs: not locked: cancelled`,
    });
    expect(steps).toEqual(["released"]);
    expect(performance.now()).toBeLessThan(1_000);
  },
);

test("exits with 7 if the lock was lost, even if the command succeeded", async () => {
  surround();
  replace(childProcess, "spawn", () => {
    const child = new ChildProcess();
    // The store does not renew leases.
    void pause(1_000).then(() => child.emit("exit", 0, null));
    return child;
  });
  expect((await lock("--ttl-ms", "1000")).status).toBe(ExitStatus.lost);
});

test("rejoins the queue if its key is deleted", async () => {
  const { steps } = surround();
  const lost = new PlacementError("its key was deleted", "lockLost", "notApplied", undefined, undefined);
  vi.spyOn(PlacementClient.prototype, "lock").mockRejectedValueOnce(lost).mockRejectedValueOnce(lost);
  expect((await lock()).status).toBe(9);
  expect(steps).toHaveLength(3);
});

test.each([
  ["--wait-ms 0", "0", () => {}, ExitStatus.refused],
  ["a signal", "60000", () => void process.emit("SIGHUP", "SIGHUP"), 128 + 1],
])("does not check the lock again after %s cancels the wait", async (_, waitMs, onWait, status) => {
  surround([HOLDER], onWait);
  const entries = vi.spyOn(PlacementClient.prototype, "entries");
  expect((await lock("--wait-ms", waitMs)).status).toBe(status);
  expect(entries).not.toHaveBeenCalled();
});

test("an unreachable cluster overruns --wait-ms by at most 1 s, despite --deadline-ms", async () => {
  callInMemory(() => undefined);
  const { status, notes } = await lock("--wait-ms", "100", "--deadline-ms", "9000");
  expect([status, notes]).toEqual([ExitStatus.unavailable, expect.stringContaining("ECONNREFUSED")]);
  expect(performance.now()).toBeLessThan(1_300);
});

test("a running command outlasts --wait-ms; signals terminate it, then kill it", async () => {
  surround();
  const child = Object.assign(new ChildProcess(), { pid: NO_PROCESS });
  const sent: string[] = [];
  replace(tty, "isatty", () => true);
  replace(process, "kill", (_: number, signal: string) => {
    sent.push(`${signal} after ${Math.floor(performance.now() / 1_000)} s`);
    if (signal === "SIGKILL") child.emit("exit", null, signal);
    else throw systemError("EPERM");
  });
  replace(childProcess, "spawn", () => {
    for (const ms of [1_000, 2_000]) setTimeout(() => process.emit("SIGHUP", "SIGHUP"), ms);
    return child;
  });
  expect(await lock("--wait-ms", "500")).toEqual({
    status: 128 + 9,
    lines: [],
    notes: expect.stringMatching(/^jobs: locked .*\nwork cannot be terminated: EPERM/),
  });
  expect(sent).toEqual(["SIGTERM after 1 s", "SIGKILL after 2 s"]);
});
