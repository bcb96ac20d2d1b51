// The leases of a database, on simulated time. The simulator checks their safety under random faults.

import { describe, expect, onTestFinished, test, vi } from "vitest";
import { NotYetReadable } from "../../../src/database/errors.js";
import {
  defineDatabase,
  defineDurableMachine,
  type Machine,
  reject,
  table,
} from "../../../src/database/index.js";
import { createReplica } from "../../../src/database/replica/replica.js";
import { MessageType } from "../../../src/gen/eraftpb_pb.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { testCluster } from "../../../src/testing.js";
import { earlierRelease, machine, TTL_MS, workersRelease } from "./workers.js";

const NOT_FOUND = { name: "CommandRejected", code: "notFound" };

interface Options {
  readonly machine?: typeof machine;
  readonly upgradeFrom?: Machine;
  readonly raft?: { readonly electionTick: number };
}

/** Starts a cluster in which the worker w1 has joined. */
async function start(options: Options = {}) {
  const cluster = await testCluster({ machine, logger: SILENT, ...options });
  onTestFinished(() => cluster.close());
  const leader = await cluster.leader();
  const follower = cluster.nodes.find((node) => node !== leader) ?? expect.fail();
  const epoch = await follower.commands.join({ name: "w1" });
  const wait = (ms: number): Promise<void> => cluster.tick(ms / 100);
  /** Checks that w1 stays for this time, and is gone a second later. */
  async function expectEndAfter(ms: number): Promise<void> {
    await wait(ms);
    expect(await follower.queries.workers()).toContain("w1");
    await wait(1_000);
    expect(await follower.queries.workers()).not.toContain("w1");
  }
  /** Entries do not commit until `heal`, but the leader is still confirmed. */
  function dropAppends(): void {
    cluster.network.filter = ({ msgType }) => msgType !== MessageType.MsgAppend;
  }
  return { cluster, leader, follower, epoch, wait, expectEndAfter, dropAppends };
}

describe("a holder", () => {
  test.each(["leader", "follower"] as const)(
    "on the %s keeps its lease without writing to the log",
    async (role) => {
      const { [role]: node, leader, epoch, wait } = await start();
      const lease = await node.leases.workers.hold("w1", Number(epoch));
      await wait(1_000);
      const { commit } = leader.raft;
      await wait(3 * TTL_MS);
      expect(lease.remainingMs).toBeGreaterThan(TTL_MS / 2);
      expect(leader.raft.commit).toBe(commit);
      expect(await node.queries.workers()).toEqual(["w1"]);
    },
  );

  test("that is cut off gives up before its row expires", async () => {
    const { cluster, leader, follower, epoch, wait } = await start();
    const lease = await follower.leases.workers.hold("w1", epoch);
    cluster.partition([follower.id]);
    await cluster.until(() => lease.signal.aborted);
    expect(lease.remainingMs).toBe(0);
    await wait(TTL_MS / 10);
    expect(await leader.queries.workers()).toEqual(["w1"]);
    await wait(1_000);
    expect(await leader.queries.ends()).toEqual(["w1 expired"]);
  });

  test("aborts its signal before it releases, and may release twice", async () => {
    const { follower, epoch } = await start();
    const lease = await follower.leases.workers.hold("w1", epoch);
    const releases = [lease.release(), lease.release()];
    expect(lease.signal.aborted).toBe(true);
    await Promise.all(releases);
    await follower.commands.join({ name: "w1" });
    await lease.release();
    expect(await follower.queries.ends()).toEqual(["w1 released"]);
    expect(await follower.queries.workers()).toEqual(["w1"]);
  });

  test("releases on disposal, unless its signal has aborted", async () => {
    const { follower, epoch } = await start();
    const abandoned = await follower.leases.workers.hold("w1", epoch);
    abandoned.abandon();
    await abandoned[Symbol.asyncDispose]();
    const held = await follower.leases.workers.hold("w1", epoch);
    await held[Symbol.asyncDispose]();
    expect(await follower.queries.ends()).toEqual(["w1 released"]);
  });

  test("abandons its lease when its node stops", async () => {
    const { cluster, follower, epoch } = await start();
    const lease = await follower.leases.workers.hold("w1", epoch);
    cluster.crash(follower.id);
    await cluster.tick(0);
    expect(lease.signal.aborted).toBe(true);
  });

  test("gets its lease on a link that is too slow for a second renewal within the deadline", async () => {
    const { cluster, leader, epoch } = await start({ raft: { electionTick: 50 } });
    cluster.network.latencyMs = () => 300;
    const lease = await leader.leases.workers.hold("w1", epoch, { deadlineMs: 1_000 });
    expect(lease.remainingMs).toBeGreaterThan(TTL_MS / 2);
  });

  test("counts its time from the attempt that succeeds", async () => {
    const { cluster, leader, follower, epoch } = await start();
    cluster.crash(leader.id);
    const lease = await follower.leases.workers.hold("w1", epoch);
    expect(lease.remainingMs).toBe(0.9 * TTL_MS);
  });

  test.each(["deletion", "new epoch"])(
    "learns of a revocation by a %s, which runs no onEnd",
    async (kind) => {
      const { follower, epoch, wait } = await start();
      const lease = await follower.leases.workers.hold("w1", epoch);
      const other = await follower.leases.workers.hold("w2", await follower.commands.join({ name: "w2" }));
      await (kind === "deletion" ? follower.commands.revoke("w1") : follower.commands.join({ name: "w1" }));
      await wait(TTL_MS / 2);
      expect(lease.signal.reason).toMatchObject({ code: "aborted", cause: NOT_FOUND });
      expect(other.signal.aborted).toBe(false);
      await expect(follower.leases.workers.hold("w1", epoch)).rejects.toMatchObject(NOT_FOUND);
      expect(await follower.queries.ends()).toEqual([]);
    },
  );

  test.each([
    [[undefined, 1n], "the key of a lease"],
    [["w".repeat(2_000), 1n], "invalid key"],
    [["w1", "7"], "the epoch of a lease"],
    [["w1", -1], "the epoch of a lease"],
    [["w1", 1n, { ttlMs: 5 }], 'no option "ttlMs"'],
    [["w1", 1n, 5_000], "must be an object"],
  ])("is told what is wrong with its arguments (%#)", async (args, message) => {
    const { follower } = await start();
    await expect(Reflect.apply(follower.leases.workers.hold, undefined, args)).rejects.toMatchObject({
      code: "invalidArgument",
      message: expect.stringContaining(message),
    });
  });
});

describe("a countdown", () => {
  test("ends in one change, with the deletion and the writes of onEnd", async () => {
    const { follower, epoch, expectEndAfter } = await start();
    const feed = follower.changes({ after: epoch });
    await expectEndAfter(TTL_MS);
    expect((await feed.next()).value).toMatchObject({
      command: "(lease)",
      input: { table: "workers", key: "w1", epoch, reason: "expired" },
      rows: [
        { table: "workers", deleted: true },
        { table: "ends", value: "w1 expired" },
      ],
    });
  });

  test("is not restarted by a write that keeps the epoch", async () => {
    const { follower, epoch, wait, expectEndAfter } = await start();
    await wait(TTL_MS / 2);
    await follower.commands.join({ name: "w1", epoch: Number(epoch), ttlMs: 2 * TTL_MS });
    await expectEndAfter(TTL_MS / 2);
  });

  test("gets a raised TTL with the next renewal", async () => {
    const { follower, epoch, expectEndAfter } = await start();
    await follower.commands.join({ name: "w1", epoch, ttlMs: 2 * TTL_MS });
    expect(await follower.leases.workers.renew("w1", epoch)).toBe(2 * TTL_MS);
    await expectEndAfter(2 * TTL_MS);
  });

  test.each([
    ["the option", {}, { ttlMs: 1_000 }],
    ["its row", { ttlMs: 2 * TTL_MS }, { ttlMs: TTL_MS }],
    ["its row, by leaving it to the option", { ttlMs: 2 * TTL_MS }, {}],
  ])("gets a lower TTL than that of %s only with a new epoch", async (_, first, lower) => {
    const { commands } = (await start()).follower;
    const epoch = await commands.join({ name: "w1", ...first });
    await expect(commands.join({ name: "w1", epoch: Number(epoch), ...lower })).rejects.toThrow(
      "give it a new epoch",
    );
    expect(await commands.join({ name: "w1", ...lower })).toBeGreaterThan(epoch);
  });

  test.each([
    [{ ttlMs: 999 }, "ttlMs"],
    [{ ttlMs: "10000" }, "ttlMs"],
    [{ epoch: 1.5 }, "epoch"],
    [{ epoch: "1" }, "epoch"],
  ])("must be able to expire, so a write with %o fails", async (fields, field) => {
    const { follower, epoch } = await start();
    for (const name of ["w1", "w2"])
      await expect(follower.commands.join({ name, epoch, ...fields })).rejects.toThrow(
        `needs the field ${field}`,
      );
  });

  test.each([
    [{ ttlMs: Number.POSITIVE_INFINITY }, "ttlMs"],
    [{ epoch: undefined }, "epoch"],
  ])("does not exist for a row with %o, and hold says why", async (fields, field) => {
    const { follower, epoch, wait } = await start();
    await follower.commands.join({ name: "w1", epoch, ...fields });
    await wait(TTL_MS + 1_000);
    await expect(follower.leases.workers.hold("w1", epoch)).rejects.toThrow(`needs the field ${field}`);
  });

  test("begins again with a new leader, also for rows that nobody renews", async () => {
    const { cluster, leader, follower, wait, expectEndAfter } = await start();
    await follower.commands.joinMany(300);
    await wait(TTL_MS);
    cluster.crash(leader.id);
    await cluster.leader();
    await expectEndAfter(TTL_MS);
    expect(await follower.queries.seats()).toBe(0);
  });

  test.each([
    ["ends the term", 10],
    ["the leader survives", 400],
  ])("does not count an outage that %s", async (_, electionTick) => {
    const { cluster, leader, follower, epoch, wait } = await start({ raft: { electionTick } });
    const lease = await follower.leases.workers.hold("w1", epoch);
    cluster.partition([leader.id], [follower.id]);
    await wait(2 * TTL_MS);
    expect(lease.signal.aborted).toBe(true);
    cluster.heal();
    await wait(TTL_MS / 2);
    expect(await follower.leases.workers.renew("w1", epoch)).toBe(TTL_MS);
  });

  test("does not count an outage that begins between the confirmations of two renewals", async () => {
    const { cluster, leader, epoch, wait } = await start({ raft: { electionTick: 400 } });
    await wait(500);
    cluster.network.latencyMs = () => 100;
    const first = leader.leases.workers.renew("w1", epoch);
    await wait(100);
    const second = leader.leases.workers.renew("w1", epoch, { deadlineMs: 3 * TTL_MS });
    await first;
    cluster.partition([leader.id]);
    await wait(2 * TTL_MS);
    cluster.heal();
    await wait(1_000);
    expect(await leader.leases.workers.renew("w1", epoch)).toBe(TTL_MS);
    await second;
  });

  test.each(["has ended", "is renewed with a longer TTL"])(
    "causes no more frequent rounds once a short lease %s",
    async (how) => {
      const { leader, wait } = await start();
      const roundsIn = async (ms: number): Promise<number> => {
        const { readRounds } = leader.raft.metrics.counters;
        await wait(ms);
        return leader.raft.metrics.counters.readRounds - readRounds;
      };
      const [epoch] = await Promise.all(
        ["a", "b"].map((name) => leader.commands.join({ name, ttlMs: 2_000 })),
      );
      await leader.commands.revoke("b");
      // Until its next renewal, the holder relies on the short TTL.
      await leader.commands.join({ name: "a", epoch, ttlMs: TTL_MS });
      expect(await roundsIn(1_000)).toBeGreaterThan(3);
      await (how === "has ended" ? wait(2_000) : leader.leases.workers.renew("a", epoch ?? 0));
      expect(await roundsIn(5_000)).toBeOneOf([4, 5]);
    },
  );

  test("causes no more work once its row is gone", async () => {
    const { leader, wait } = await start();
    await leader.commands.revoke("w1");
    await wait(1_000);
    const { readRounds } = leader.raft.metrics.counters;
    await wait(TTL_MS);
    expect(leader.raft.metrics.counters.readRounds).toBe(readRounds);
  });
});

describe("a renewal", () => {
  test.each(["w1", "unknown"])("of %s gets no verdict from a leader that is cut off", async (name) => {
    const { cluster, leader, epoch } = await start();
    await leader.leases.workers.renew("w1", epoch);
    cluster.partition([leader.id]);
    await expect(leader.leases.workers.renew(name, epoch)).rejects.toMatchObject({ code: "noLeader" });
  });

  test("does not wait for commands", async () => {
    const { cluster, follower, epoch, dropAppends } = await start();
    dropAppends();
    const command = follower.commands.join({ name: "w2" });
    expect(await follower.leases.workers.renew("w1", epoch, { deadlineMs: 100 })).toBe(TTL_MS);
    cluster.heal();
    await command;
  });

  test.each(["committed", "lost"])("waits for an end in flight that is then %s", async (outcome) => {
    const { cluster, leader, follower, epoch, wait, dropAppends } = await start();
    await wait(TTL_MS);
    dropAppends();
    await wait(700);
    const renewal = follower.leases.workers.renew("w1", epoch).catch((error: unknown) => error);
    await wait(200);
    if (outcome === "lost") cluster.crash(leader.id);
    cluster.heal();
    expect(await renewal).toEqual(outcome === "lost" ? TTL_MS : expect.objectContaining(NOT_FOUND));
  });

  test("can be retried while the leader's release lacks the leases", async () => {
    const { cluster, leader, follower, epoch } = await start({ upgradeFrom: earlierRelease });
    const upgraded = await cluster.upgrade(follower.id);
    await cluster.tick(10);
    const { commit } = leader.raft;
    await expect(upgraded.leases.workers.hold("w1", epoch)).rejects.toMatchObject({
      code: "proposalDropped",
    });
    expect(leader.raft.commit).toBe(commit);
    await cluster.run(leader.raft.transferLeadership(upgraded.id));
    expect(await upgraded.leases.workers.renew("w1", epoch)).toBe(TTL_MS);
  });
});

describe("the end of a lease", () => {
  test("spares a new epoch that is still in flight", async () => {
    const { cluster, leader, wait, dropAppends } = await start();
    await wait(TTL_MS);
    dropAppends();
    const joining = leader.commands.join({ name: "w1" });
    await wait(900);
    cluster.heal();
    expect(await leader.leases.workers.renew("w1", await joining)).toBe(TTL_MS);
    expect(await leader.queries.ends()).toEqual([]);
  });

  test.each([
    ["throws", () => expect.fail("a mistake")],
    ["rejects", () => reject("busy", "not now")],
    ["returns a promise", () => Promise.resolve()],
  ])("is retried with backoff if onEnd %s, and other leases still end", async (_, fail) => {
    const mistake = vi.fn<() => unknown>(fail);
    const { follower, wait } = await start({ machine: workersRelease((name) => name === "w1" && mistake()) });
    await follower.commands.join({ name: "w2" });
    await wait(2 * TTL_MS);
    expect(await follower.queries.workers()).toEqual(["w1"]);
    expect(mistake).toHaveBeenCalledTimes(4);
    mistake.mockReturnValue(undefined);
    await wait(TTL_MS);
    expect(await follower.queries.ends()).toEqual(["w2 expired", "w1 expired"]);
  });

  test("is retried once a second while onEnd waits for an index", async () => {
    const atEnd = vi.fn(() => {
      throw new NotYetReadable("an index is still being built");
    });
    const { cluster, wait } = await start({ machine: workersRelease(atEnd) });
    await cluster.until(() => atEnd.mock.calls.length > 0);
    await wait(2_500);
    expect(atEnd).toHaveBeenCalledTimes(3);
  });

  test("is one essential entry, also with a second replica on the leader", async () => {
    const { cluster, leader, epoch, wait } = await start();
    const node = leader.raft;
    const write = vi.fn(node.propose.bind(node));
    const replica = createReplica(leader.machine, {
      node,
      write,
      clock: leader.clock,
      logger: SILENT,
      defaultDeadlineMs: 5_000,
      maxDeadlineMs: 60_000,
      random: () => 0.5,
      wallClockMs: () => cluster.now,
      read: (reader, options) => node.readIndex(options).then(reader),
    });
    const lease = await cluster.run(replica.leases.workers.hold("w1", epoch));
    await wait(1_000);
    const { commit } = node;
    await cluster.run(lease.release());
    await wait(2 * TTL_MS);
    expect(node.commit).toBe(commit + 1n);
    expect(write.mock.lastCall?.[1]).toMatchObject({ essential: true });
  });

  test("is retried as a release if onEnd has failed a release", async () => {
    const atEnd = vi.fn().mockImplementationOnce(() => expect.fail("a mistake"));
    const { follower, epoch, wait } = await start({ machine: workersRelease(atEnd) });
    const lease = await follower.leases.workers.hold("w1", epoch);
    await expect(lease.release()).rejects.toMatchObject({ name: "CommandFailed" });
    await wait(2_000);
    expect(await follower.queries.ends()).toEqual(["w1 released"]);
  });

  test("is not retried once the lease has been renewed", async () => {
    const atEnd = vi.fn().mockImplementationOnce(() => expect.fail("a mistake"));
    const { cluster, follower, epoch, expectEndAfter } = await start({ machine: workersRelease(atEnd) });
    await cluster.until(() => atEnd.mock.calls.length > 0);
    await follower.leases.workers.renew("w1", epoch);
    await expectEndAfter(TTL_MS);
  });

  test("grants a whole TTL to a row that onEnd puts back", async () => {
    const { follower, wait } = await start({
      machine: workersRelease((name, { workers }) => workers.put(name, { epoch: 1 })),
    });
    await follower.commands.join({ name: "w1", epoch: 1 });
    await wait(2 * TTL_MS);
    expect(await follower.queries.ends()).toEqual(["w1 expired"]);
    await wait(2_000);
    expect(await follower.queries.ends()).toEqual(["w1 expired", "w1 expired"]);
  });

  test.each([
    ["the same epoch stays valid", 1, TTL_MS],
    ["a new epoch has ended", 2, "notFound"],
  ])("leaves a row that onEnd puts back after a release: the lease with %s", async (_, epoch, result) => {
    const { follower } = await start({
      machine: workersRelease((name, { workers }) => workers.put(name, { epoch })),
    });
    await follower.commands.join({ name: "w1", epoch: 1 });
    await (await follower.leases.workers.hold("w1", 1)).release();
    expect(await follower.leases.workers.renew("w1", 1).catch(({ code }) => code)).toBe(result);
    expect(await follower.queries.workers()).toEqual(["w1"]);
  });

  test("does not repeat for a row that onEnd puts back without an epoch", async () => {
    const { follower, epoch, wait } = await start({
      machine: workersRelease((name, { workers }) => workers.put(name, Object({}))),
    });
    await wait(3 * TTL_MS);
    expect([await follower.queries.workers(), await follower.queries.ends()]).toEqual([
      ["w1"],
      ["w1 expired"],
    ]);
    await expect(follower.leases.workers.hold("w1", epoch)).rejects.toMatchObject({
      code: "invalidArgument",
    });
  });
});

test("the rows of a machine that becomes a database expire", async () => {
  const tables = { workers: table<string, { epoch: number }>() };
  const previous = defineDurableMachine({
    tables,
    commands: { join: { apply: ({ workers }) => workers.put("w1", { epoch: 1 }) } },
  });
  const next = defineDatabase({
    previous,
    tables,
    commands: { join: { apply() {} } },
    leases: { workers: { ttlMs: 5_000 } },
  });
  const cluster = await testCluster({ machine: next, upgradeFrom: previous, logger: SILENT });
  onTestFinished(() => cluster.close());
  await cluster.node(1).commands.join();
  for (const id of [1, 2, 3]) await cluster.upgrade(id);
  expect(await cluster.node(1).leases.workers.renew("w1", 1)).toBe(5_000);
  await cluster.tick(60);
  await expect(cluster.node(1).leases.workers.renew("w1", 1)).rejects.toMatchObject(NOT_FOUND);
});

test.each([
  [{ leases: ["workers"] }, "must be named after a declared table"],
  [{ leases: { workers: true } }, "leases.workers must be { ttlMs, onEnd }"],
  [{ leases: { workers: { ttl: 5_000 } } }, "leases.workers.ttl is not an option"],
  [{ leases: { workers: { ttlMs: 10 } } }, "at least 1000"],
  [{ leases: { workers: { async onEnd() {} } } }, "must not be async"],
  [{ leases: { workers: {} }, commands: { "(lease)": { apply() {} } } }, "is reserved"],
])("the definition %j is refused", (options, message) => {
  const definition = { tables: { workers: table() }, commands: {}, ...options };
  expect(() => Reflect.apply(defineDatabase, undefined, [definition])).toThrow(message);
});
