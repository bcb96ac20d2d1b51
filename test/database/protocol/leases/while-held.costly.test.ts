// `whileHeld` and the recipes that use it, on simulated time.

import { EventEmitter, once } from "node:events";
import { Code, ConnectError } from "@connectrpc/connect";
import { transform } from "esbuild";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { whileActive } from "../../../../examples/database/active-worker.js";
import * as registry from "../../../../examples/database/registry.js";
import { runWorker } from "../../../../examples/database/shard-worker.js";
import * as shards from "../../../../examples/database/shards.js";
import { CommandRejected, type LeaseRun, RaftNodeError } from "../../../../src/index.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { World } from "../../../../src/testing/cluster/world.js";
import { testCluster } from "../../../../src/testing.js";
import { readText } from "../../../support/source-files.js";
import { machine, TTL_MS, workersRelease } from "../../leases/workers.js";

const NOT_FOUND = { name: "CommandRejected", code: "notFound" };
const OUTAGE = new RaftNodeError("noLeader", "no leader");
const BUG = new Error("a bug");

/** A run of the work, which lasts until the test ends it. */
interface Run {
  readonly lease: LeaseRun;
  readonly resolve: (value?: unknown) => void;
  readonly reject: (error: unknown) => void;
}

/** Records how a call ends. */
function watched(call: Promise<unknown>): { end?: { value: unknown } | { error: unknown } } {
  const state: ReturnType<typeof watched> = {};
  call.then(
    (value) => Object.assign(state, { end: { value } }),
    (error: unknown) => Object.assign(state, { end: { error } }),
  );
  return state;
}

/** Starts a cluster in which the worker w1 has joined. `begin` calls `whileHeld` for it on a follower. */
async function start({ ttlMs = TTL_MS, release = machine } = {}) {
  const warnings: { message: string; error?: unknown; needsAction?: boolean }[] = [];
  const warn = (fields: object, message: string): void => {
    if ("lease" in fields) warnings.push({ ...fields, message });
  };
  const cluster = await testCluster({ machine: release, logger: { ...SILENT, warn } });
  onTestFinished(() => cluster.close());
  const leader = await cluster.leader();
  const node = cluster.nodes.find((one) => one !== leader) ?? expect.fail();
  const epoch = await node.commands.join({ name: "w1", ttlMs });
  const stop = new AbortController();
  const runs: Run[] = [];
  const work = (lease: LeaseRun) => new Promise((resolve, reject) => runs.push({ lease, resolve, reject }));
  const wait = (ms: number): Promise<void> => cluster.tick(ms / 100);
  const begin = () => watched(node.leases.workers.whileHeld("w1", epoch, work, { signal: stop.signal }));
  async function run(count = 1): Promise<Run> {
    await cluster.until(() => runs.length >= count);
    return runs[count - 1] ?? expect.fail();
  }
  const outage = (): void => cluster.partition([leader.id], [node.id]);
  return { cluster, leader, node, epoch, stop, runs, warnings, wait, begin, run, outage };
}

/** Moves the wall clocks past the TTL, as a suspension of the machine does. No timer notices that. */
function suspend(): void {
  const spy = vi.spyOn(World.prototype, "wallClockMs").mockImplementation(function (this: World) {
    return this.now + TTL_MS;
  });
  onTestFinished(() => spy.mockRestore());
}

describe("a run that has not been aborted", () => {
  test.each([
    ["returns", "resolve", 7, { value: undefined }],
    ["throws", "reject", BUG, { error: BUG }],
    ["throws undefined", "reject", undefined, { error: undefined }],
    ...[
      new CommandRejected("move", "notFound", "no such shard", undefined),
      new RaftNodeError("invalidArgument", "invalid"),
      new RaftNodeError("tooLarge", "too large"),
      new RaftNodeError("aborted", "by another signal"),
    ].map((error) => [`throws ${error.code}`, "reject", error, { error }] as const),
  ] as const)("and %s ends the call after a release", async (_, settle, result, end) => {
    const { node, runs, warnings, wait, begin, run } = await start({ ttlMs: 1_000 });
    const call = begin();
    const { lease, [settle]: finish } = await run();
    await wait(2_000);
    expect(lease.remainingMs).toBeGreaterThan(0);
    const atAbort = vi.fn(() => [lease.remainingMs, node.state.workers.has("w1")]);
    lease.signal.addEventListener("abort", atAbort);
    finish(result);
    await wait(100);
    expect(atAbort).toHaveReturnedWith([0, true]);
    expect([call.end, runs.length, warnings]).toStrictEqual([end, 1, []]);
    expect(await node.queries.ends()).toEqual(["w1 released"]);
  });

  test("may be a function that throws at once", async () => {
    const { cluster, node, epoch } = await start();
    const call = node.leases.workers.whileHeld("w1", epoch, () => expect.fail("at once"));
    await expect(cluster.run(call)).rejects.toThrow("at once");
    expect(await node.queries.ends()).toEqual(["w1 released"]);
  });

  test.each(["noLeader", "deadlineExceeded", "outcomeUnknown", "inboxFull", "nodeStopped"] as const)(
    "and throws %s is repeated after a second, while the renewals go on",
    async (code) => {
      const { cluster, runs, warnings, wait, begin, run } = await start({ ttlMs: 1_000 });
      const error = new RaftNodeError(code, "an outage");
      const call = begin();
      for (const count of [1, 2, 3]) {
        const { lease, reject } = await run(count);
        const failedMs = cluster.now;
        reject(error);
        await wait(900);
        expect([runs.length, lease.signal.aborted, lease.remainingMs]).toEqual([count, true, 0]);
        expect((await run(count + 1)).lease.remainingMs).toBeGreaterThan(0);
        expect([Math.round((cluster.now - failedMs) / 100), lease.remainingMs]).toEqual([10, 0]);
      }
      expect(warnings).toMatchObject(Array(3).fill({ error, needsAction: true }));
      expect(call.end).toBeUndefined();
    },
  );
});

describe("after a lapse", () => {
  test("the call waits out each outage with one warning, and runs the work again", async () => {
    const { cluster, node, warnings, wait, begin, run, outage } = await start();
    const call = begin();
    for (const [at, outageMs] of [150_000, 2 * TTL_MS].entries()) {
      const { lease, resolve } = await run(at + 1);
      lease.signal.addEventListener("abort", resolve);
      outage();
      await wait(outageMs);
      expect(warnings).toHaveLength(at + 1);
      cluster.heal();
      const next = await run(at + 2);
      expect([next.lease.signal.aborted, lease.signal.aborted, lease.remainingMs]).toEqual([false, true, 0]);
    }
    expect([call.end, await node.queries.ends()]).toEqual([undefined, []]);
  });

  test("a lease of one second survives the election that ends an outage", async () => {
    const { cluster, wait, begin, run, outage } = await start({ ttlMs: 1_000 });
    const call = begin();
    for (let count = 1; count <= 10; count += 1) {
      const { lease, resolve } = await run(count);
      lease.signal.addEventListener("abort", resolve);
      outage();
      await wait(4_000 + count * 300);
      cluster.heal();
    }
    await run(11);
    expect(call.end).toBeUndefined();
  });

  test("nothing renews or runs until the work has ended", async () => {
    const { cluster, node, runs, wait, begin, run, outage } = await start();
    const call = begin();
    const { lease, resolve } = await run();
    outage();
    await cluster.until(() => lease.signal.aborted);
    cluster.heal();
    await wait(2 * TTL_MS);
    expect([await node.queries.ends(), call.end]).toEqual([["w1 expired"], undefined]);
    resolve();
    await wait(100);
    expect([call.end, runs.length]).toMatchObject([{ error: NOT_FOUND }, 1]);
  });

  test("that remainingMs sees before any timer, the signal aborts and the number stays 0", async () => {
    const { runs, wait, begin, run } = await start();
    const call = begin();
    const { lease, resolve } = await run();
    suspend();
    expect([lease.signal.aborted, lease.remainingMs, lease.signal.aborted]).toEqual([false, 0, true]);
    await wait(TTL_MS / 2);
    expect([lease.remainingMs, runs.length]).toEqual([0, 1]);
    resolve();
    expect((await run(2)).lease.remainingMs).toBeGreaterThan(TTL_MS / 2);
    expect(call.end).toBeUndefined();
  });

  test("during the pause, the work runs again only with a renewed lease", async () => {
    const { cluster, runs, wait, begin, run, outage } = await start({ ttlMs: 1_000 });
    begin();
    (await run()).reject(OUTAGE);
    outage();
    await wait(TTL_MS);
    expect(runs).toHaveLength(1);
    cluster.heal();
    expect((await run(2)).lease.remainingMs).toBeGreaterThan(0);
  });

  test.each<[string, (signal: AbortSignal) => unknown, number]>([
    ["a bug", () => BUG, 1],
    ["an outage", () => OUTAGE, 1],
    ["undefined", () => undefined, 1],
    ["the signal's reason", ({ reason }) => reason, 0],
    ["a wrapped reason", ({ reason }) => new Error("cancelled", { cause: reason }), 0],
    ["an AbortError", () => new DOMException("cancelled", "AbortError"), 0],
    ["a cancelled call", () => new RaftNodeError("aborted", "cancelled"), 0],
  ])("%s from the work does not reject, and warns unless it is the abort", async (_, errorOf, count) => {
    const { warnings, begin, run } = await start();
    const call = begin();
    const { lease, reject } = await run();
    suspend();
    expect(lease.remainingMs).toBe(0);
    reject(errorOf(lease.signal));
    await run(2);
    expect([call.end, warnings.length]).toEqual([undefined, count]);
  });
});

describe("a stop", () => {
  const RESOLVED = { value: undefined };

  test.each(["resolve", "reject"] as const)(
    "aborts the run, and renews until the work calls %s",
    async (settle) => {
      const { node, stop, runs, warnings, wait, begin, run } = await start();
      const call = begin();
      const { lease, [settle]: finish } = await run();
      stop.abort("SIGTERM");
      expect(lease.signal.reason).toBe("SIGTERM");
      await wait(3 * TTL_MS);
      expect(lease.remainingMs).toBeGreaterThan(TTL_MS / 2);
      expect([call.end, await node.queries.ends()]).toEqual([undefined, []]);
      finish(BUG);
      await wait(100);
      expect([call.end, runs.length, lease.remainingMs]).toEqual([RESOLVED, 1, 0]);
      expect(warnings).toMatchObject(settle === "reject" ? [{ error: BUG }] : []);
      expect(await node.queries.ends()).toEqual(["w1 released"]);
    },
  );

  test("before the call releases without a run", async () => {
    const { node, stop, runs, wait, begin } = await start();
    stop.abort();
    const call = begin();
    await wait(100);
    expect([call.end, runs, await node.queries.ends()]).toEqual([RESOLVED, [], ["w1 released"]]);
  });

  test("at any step of the first renewal releases, and starts no run after it", async () => {
    const { cluster, leader } = await start();
    cluster.network.latencyMs = () => 100;
    const { whileHeld } = leader.leases.workers;
    let runCount = 0;
    for (let ticks = 0; ticks < 4; ticks += 1) {
      const stop = new AbortController();
      const work = async ({ signal }: LeaseRun): Promise<void> => {
        expect(stop.signal.aborted).toBe(false);
        runCount += 1;
        await once(signal, "abort");
      };
      const epoch = await leader.commands.join({ name: "w1" });
      const call = whileHeld("w1", epoch, work, { signal: stop.signal });
      await cluster.tick(ticks);
      stop.abort();
      await cluster.run(call);
    }
    expect(await leader.queries.ends()).toEqual(Array(4).fill("w1 released"));
    expect(runCount).toBeOneOf([1, 2]);
  });

  test("during the pause releases at once", async () => {
    const { node, stop, runs, wait, begin, run } = await start();
    const call = begin();
    (await run()).reject(OUTAGE);
    await wait(200);
    stop.abort();
    await wait(100);
    expect([call.end, runs.length, await node.queries.ends()]).toEqual([RESOLVED, 1, ["w1 released"]]);
  });

  test("while the call waits for a leader releases when one is elected", async () => {
    const { cluster, node, stop, runs, wait, begin, outage } = await start();
    outage();
    const call = begin();
    await wait(TTL_MS);
    stop.abort();
    cluster.heal();
    await cluster.until(() => call.end !== undefined);
    expect([call.end, runs, await node.queries.ends()]).toEqual([RESOLVED, [], ["w1 released"]]);
  });

  test("during an outage gives up the release after 10 seconds, and warns", async () => {
    const { cluster, node, stop, warnings, wait, begin, run, outage } = await start();
    const call = begin();
    const { resolve } = await run();
    outage();
    stop.abort();
    resolve();
    await wait(9_000);
    expect(call.end).toBeUndefined();
    await wait(1_100);
    expect([call.end, warnings]).toMatchObject([RESOLVED, [{ message: expect.stringContaining("expire") }]]);
    cluster.heal();
    await wait(2 * TTL_MS);
    expect(await node.queries.workers()).toEqual([]);
  });

  test.each([
    ["before", "resolves", { value: undefined }],
    ["after", "rejects", { error: NOT_FOUND }],
  ])("%s the holder learns of a revocation %s the call", async (order, _, end) => {
    const { node, stop, wait, begin, run } = await start();
    const call = begin();
    const { lease, resolve } = await run();
    if (order === "before") stop.abort();
    await node.commands.revoke("w1");
    await wait(TTL_MS / 2);
    expect(lease.remainingMs).toBe(0);
    stop.abort();
    resolve();
    await wait(100);
    expect(call.end).toMatchObject(end);
  });
});

describe("the call", () => {
  test("rejects with notFound after the work if the lease was revoked, also during an outage", async () => {
    const { cluster, node, wait, begin, run, outage } = await start();
    const call = begin();
    const { lease, resolve } = await run();
    await node.commands.join({ name: "w1" });
    await cluster.until(() => lease.signal.aborted);
    outage();
    await wait(1_000);
    expect(call.end).toBeUndefined();
    resolve();
    await wait(100);
    expect(call.end).toMatchObject({ error: NOT_FOUND });
  });

  test.each([
    [{}, NOT_FOUND],
    [{ epoch: 1, ttlMs: Number.POSITIVE_INFINITY }, { code: "invalidArgument" }],
  ])("rejects without a run if the row has %o", async (fields, error) => {
    const { cluster, node } = await start();
    await node.commands.join({ name: "w1", ...fields });
    const call = node.leases.workers.whileHeld("w1", 1, () => expect.fail("a run"));
    await expect(cluster.run(call)).rejects.toMatchObject(error);
    expect(await node.queries.workers()).toEqual(["w1"]);
  });

  test.each(["before it", "during a hold", "during the work", "during the pause"])(
    "rejects with nodeStopped if its node stops %s",
    async (moment) => {
      const { cluster, leader, node, runs, warnings, wait, begin, run, outage } = await start();
      if (moment === "before it") cluster.crash(node.id);
      if (moment === "during a hold") outage();
      const call = begin();
      if (moment === "during the pause") (await run()).reject(OUTAGE);
      await wait(200);
      const earlier = warnings.length;
      if (moment !== "before it") await cluster.run(node.raft.stop());
      await wait(100);
      if (moment === "during the work") {
        expect([call.end, runs[0]?.lease.signal.aborted, runs[0]?.lease.remainingMs]).toEqual([
          undefined,
          true,
          0,
        ]);
        runs[0]?.reject(new RaftNodeError("nodeStopped", "a view has ended"));
        await wait(100);
      }
      expect([call.end, warnings.length]).toMatchObject([{ error: { code: "nodeStopped" } }, earlier]);
      expect(leader.state.workers.has("w1")).toBe(true);
    },
  );

  test.each(["before", "during"])(
    "resolves after a stop if its node crashes %s the release",
    async (moment) => {
      const { cluster, node, stop, wait, begin, run, outage } = await start();
      const call = begin();
      const { resolve } = await run();
      outage();
      stop.abort();
      if (moment === "during") resolve();
      await wait(200);
      cluster.crash(node.id);
      await wait(100);
      resolve();
      await wait(100);
      expect(call.end).toEqual({ value: undefined });
    },
  );

  test("keeps the error of its work if onEnd fails the release", async () => {
    const { warnings, wait, begin, run } = await start({ release: workersRelease(() => expect.fail()) });
    const call = begin();
    (await run()).reject(BUG);
    await wait(100);
    expect([call.end, warnings]).toMatchObject([{ error: BUG }, [{ error: { name: "CommandFailed" } }]]);
  });

  test("does not advance the time of a test cluster, even for its release", async () => {
    const { cluster, stop, begin, outage } = await start();
    outage();
    const { now } = cluster;
    const call = begin();
    for (let turn = 0; turn < 20; turn += 1) {
      if (turn === 10) stop.abort();
      await cluster.tick(0);
      await new Promise(setImmediate);
    }
    expect([cluster.now, call.end]).toEqual([now, undefined]);
  });

  const work = (): never => expect.fail("a run");
  test.each([
    [[undefined, 1n, work], "the key of a lease"],
    [["w1", "1", work], "the epoch of a lease"],
    [["w1", 1n], "needs a function"],
    [["w1", 1n, work, { deadlineMs: 5 }], 'no option "deadlineMs"'],
    [["w1", 1n, work, { signal: new AbortController() }], "must be an AbortSignal"],
    [["w1", 1n, work, AbortSignal.abort()], "{ signal: stop }"],
    [["w1", 1n, work, null], "must be an object"],
  ])("says what is wrong with its arguments, and releases nothing (%#)", async (args, message) => {
    const { node } = await start();
    await node.commands.join({ name: "w1", epoch: 1 });
    await expect(Reflect.apply(node.leases.workers.whileHeld, undefined, args)).rejects.toMatchObject({
      code: "invalidArgument",
      message: expect.stringContaining(message),
    });
    expect(await node.queries.workers()).toEqual(["w1"]);
  });
});

test("the guide's worker pauses in an outage, continues after it, and releases on SIGTERM", async () => {
  const [, snippet = ""] =
    /## Hold a lease.*?```ts\n(.*?)```/s.exec(readText("docs/database/leases.md")) ?? [];
  const { code } = await transform(snippet, { loader: "ts" });
  const program = new Function("db", "act", "process", `return (async () => {${code}})()`);
  await using cluster = await testCluster({ machine: registry.machine, logger: SILENT });
  const db = cluster.node(1);
  const act = vi.fn(() => new Promise<void>((resolve) => db.clock.after(100, resolve)));
  const actionsIn = async (ticks: number): Promise<number> => {
    act.mockClear();
    await cluster.tick(ticks);
    return act.mock.calls.length;
  };
  const signals = new EventEmitter();
  const running = program(db, act, signals);
  expect(await actionsIn(50)).toBeGreaterThan(0);
  cluster.partition([1], [2]);
  await cluster.tick(100);
  expect(await actionsIn(100)).toBe(0);
  cluster.heal();
  expect(await actionsIn(50)).toBeGreaterThan(0);
  signals.emit("SIGTERM");
  await cluster.run(running);
  expect((await db.views.alive()).tables.workers.size).toBe(0);
});

// The recipes sleep in real time, so their tests poll.

describe("the manual's active worker", () => {
  async function startRegistry() {
    const cluster = await testCluster({ machine: registry.machine, logger: SILENT });
    onTestFinished(() => cluster.close());
    const leader = await cluster.leader();
    const node = cluster.nodes.find((one) => one !== leader) ?? expect.fail();
    const stop = new AbortController();
    onTestFinished(() => stop.abort());
    const epochs: bigint[] = [];
    const work = async ({ signal }: LeaseRun, epoch: bigint): Promise<void> => {
      epochs.push(epoch);
      await once(signal, "abort");
    };
    return { cluster, leader, node, stop, epochs, work };
  }

  test("joins after an outage, keeps its epoch through another, and joins again after an expiry", async () => {
    const { cluster, leader, node, stop, epochs, work } = await startRegistry();
    const warn = vi.spyOn(console, "warn").mockImplementation(() => cluster.heal());
    onTestFinished(() => warn.mockRestore());
    cluster.partition([node.id]);
    const running = whileActive(node, "a", work, stop.signal);
    await expect.poll(() => epochs).toHaveLength(1);
    const interruptions = [[[node.id], [leader.id]], [[node.id]]];
    for (const [at, groups] of interruptions.entries()) {
      cluster.partition(...groups);
      await cluster.tick(200);
      cluster.heal();
      await cluster.tick(50);
      await expect.poll(() => epochs).toHaveLength(at + 2);
    }
    expect(epochs.map((epoch) => epoch === epochs[0])).toEqual([true, true, false]);
    stop.abort();
    await cluster.run(running);
  });

  test("keeps trying to join while a proxy or a hook is unavailable", async () => {
    const { cluster, node, stop, epochs, work } = await startRegistry();
    const warn = vi.spyOn(console, "warn").mockImplementation(() => {});
    onTestFinished(() => warn.mockRestore());
    const failingOnce = vi
      .fn(node.commands.join)
      .mockRejectedValueOnce(new ConnectError("", Code.Unavailable));
    const join = Object.assign(failingOnce, { isRejection: node.commands.join.isRejection });
    const running = whileActive(
      { leases: node.leases, commands: { ...node.commands, join: Object(join) } },
      "a",
      work,
      stop.signal,
    );
    await expect.poll(() => epochs).toHaveLength(1);
    stop.abort();
    await cluster.run(running);
  });

  test("releases without working if it is stopped while it joins", async () => {
    const { node, stop, epochs, work } = await startRegistry();
    const running = whileActive(node, "a", work, stop.signal);
    stop.abort();
    await running;
    expect([epochs, (await node.views.alive()).tables.workers.size]).toEqual([[], 0]);
  });

  test.each(["join", "other"])("passes on a rejection of the command %s in its work", async (command) => {
    const { node, stop } = await startRegistry();
    const rejection = new CommandRejected(command, "notFound", "no such job", undefined);
    await expect(whileActive(node, "a", () => Promise.reject(rejection), stop.signal)).rejects.toBe(
      rejection,
    );
  });

  test("passes on an invalid address", async () => {
    const { node, stop, work } = await startRegistry();
    const running = whileActive(node, "a".repeat(101), work, stop.signal);
    await expect(running).rejects.toMatchObject({ code: "invalidArgument" });
  });
});

test("the manual's shard has one worker at a time, through a move, an outage, a cut and a stop", async () => {
  await using cluster = await testCluster({ machine: shards.machine, logger: SILENT });
  const steps: { name: string; epoch: bigint }[] = [];
  let stepEnd: Promise<unknown> | undefined;
  const startWorker = async (name: string, id: number) => {
    const stop = new AbortController();
    onTestFinished(() => stop.abort());
    const step = async (_: number, epoch: bigint): Promise<void> => {
      steps.push({ name, epoch });
      await stepEnd;
    };
    const call = watched(runWorker(cluster.node(id), name, step, stop.signal));
    await cluster.tick(1);
    return { call, stop };
  };
  const afterTick = <T>(read: () => T) => expect.poll(() => cluster.tick(1).then(read), { interval: 10 });
  const nextStepIsOf = async (name: string): Promise<void> => {
    const { length } = steps;
    await afterTick(() => steps[length]?.name).toBe(name);
  };
  const [a, b, c] = [await startWorker("a", 1), await startWorker("b", 2), await startWorker("c", 3)];
  const { commands } = cluster.node(3);
  const state = () => cluster.node(3).state;

  // A move waits for the owner's step.
  const firstStep = new AbortController();
  stepEnd = once(firstStep.signal, "abort");
  await commands.move({ shard: 0, to: "b" });
  await afterTick(() => steps.length).toBe(1);
  await commands.move({ shard: 0, to: "a" });
  await cluster.tick(200);
  expect(state().shards.get(0)).toMatchObject({ owner: "b", next: "a" });
  firstStep.abort();
  await nextStepIsOf("a");

  cluster.partition([1], [2]);
  await cluster.tick(100);
  const duringOutage = steps.length;
  await cluster.tick(100);
  expect(steps).toHaveLength(duringOutage);
  cluster.heal();
  await nextStepIsOf("a");

  cluster.partition([1]);
  await cluster.until(() => state().shards.get(0)?.owner === "b");
  await nextStepIsOf("b");
  cluster.heal();
  await afterTick(() => a.call.end).toMatchObject({ error: NOT_FOUND });

  b.stop.abort();
  await nextStepIsOf("c");
  c.stop.abort();
  await afterTick(() => [b.call.end, c.call.end]).toEqual([{ value: undefined }, { value: undefined }]);
  expect(state().shards.count()).toBe(0);
  const epochs = steps.map(({ epoch }) => Number(epoch));
  expect([epochs, new Set(epochs).size]).toEqual([epochs.toSorted((x, y) => x - y), 4]);
});
