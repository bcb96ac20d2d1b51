// Tests waiting for locks and elections on one in-memory node: its cost, and how calls of one client affect each other.

import { Code, createClient, type HandlerContext } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { Election } from "../../../src/gen/etcd/election_pb.js";
import { Lock } from "../../../src/gen/etcd/lock_pb.js";
import { KV, Lease } from "../../../src/gen/etcd/rpc_pb.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { cleanUp } from "../../../src/store/etcd/etcd-queue.js";
import { EtcdStore } from "../../../src/store/etcd/etcd-store.js";
import { type MemoryNode, soon, startMemoryNode, turnsUntil } from "../memory-node.js";
import { directContext } from "./direct-call.js";

const bytes = (text: string) => Uint8Array.from(Buffer.from(text));
const name = bytes("job");

async function start() {
  const node = await startMemoryNode(onTestFinished, { maxRevisions: 10 });
  const leases = createClient(Lease, node.transport);
  const kv = createClient(KV, node.transport);
  return {
    ...node,
    kv,
    leases,
    lock: createClient(Lock, node.transport),
    election: createClient(Election, node.transport),
    /** Returns the keys in the queue. */
    queue: async () => {
      const { kvs } = await kv.range({ key: bytes("job/"), rangeEnd: bytes("job0") });
      return kvs.map(({ key }) => Buffer.from(key).toString());
    },
    grant: async () => (await leases.leaseGrant({ TTL: 3_600n })).ID,
  };
}

type Wait = (transport: MemoryNode["transport"], lease: bigint, signal?: AbortSignal) => Promise<unknown>;

const WAITS: readonly (readonly [string, Wait])[] = [
  [
    "a lock",
    (transport, lease, signal) => createClient(Lock, transport).lock({ name, lease }, signal && { signal }),
  ],
  [
    "an election",
    (transport, lease, signal) =>
      createClient(Election, transport).campaign({ name, lease }, signal && { signal }),
  ],
];

test.each(WAITS)("waiting for %s takes few reads, however old the holder's key is", async (_, wait) => {
  const node = await start();
  const reads = vi.spyOn(node.parts.node, "readIndex");
  for (const changes of [0, 9, 20]) {
    await node.kv.put({ key: bytes("job/first") });
    for (let change = 0; change < changes; change += 1) await node.kv.put({ key: bytes("other") });
    reads.mockClear();
    const waiting = wait(node.transport, await node.grant());
    await turnsUntil(() => node.held().watches > 0);
    expect(reads.mock.calls.length, `${changes} changes later`).toBeLessThan(5);
    await node.kv.deleteRange({ key: bytes("job/first") });
    expect(await soon(waiting)).toBeDefined();
    await node.kv.deleteRange({ key: bytes("job/"), rangeEnd: bytes("job0") });
  }
});

/** More turns than leaving a queue takes. */
const LEAVING_TURNS = 60;

async function pause(turns: number): Promise<void> {
  let turn = 0;
  await turnsUntil(() => turn++ === turns);
}

/** Prepares two calls that share a lease, and therefore a place in the queue, behind another holder. */
async function startTwoCalls(wait: Wait) {
  const node = await start();
  const lease = await node.grant();
  const place = `job/${lease.toString(16)}`;
  const begin = async () => {
    await node.kv.put({ key: bytes("job/first") });
    const calls: { readonly end: () => void; readonly isWon: Promise<boolean> }[] = [];
    for (const count of [1, 2]) {
      const leaving = new AbortController();
      const isWon = wait(node.transport, lease, leaving.signal).then(
        () => true,
        () => false,
      );
      await turnsUntil(() => node.held().watches === count);
      calls.push({ end: () => leaving.abort(), isWon });
    }
    return calls;
  };
  const free = () => node.kv.deleteRange({ key: bytes("job/first") });
  const clear = () => node.kv.deleteRange({ key: bytes("job/"), rangeEnd: bytes("job0") });
  return { ...node, lease, place, begin, free, clear };
}

test.each(WAITS)("a repeated request for %s keeps its place when the earlier call ends", async (_, wait) => {
  const node = await startTwoCalls(wait);
  const [earlier, later] = await node.begin();
  earlier?.end();
  await pause(LEAVING_TURNS);
  expect(await node.queue()).toEqual(["job/first", node.place].toSorted());
  await node.free();
  expect(await soon(later?.isWon ?? Promise.resolve(false))).toBe(true);
  expect(await node.queue()).toEqual([node.place]);
});

test.each(WAITS)("a waiter for %s loses its place when its key is deleted and recreated", async (_, wait) => {
  const node = await startTwoCalls(wait);
  const calls = await node.begin();
  await node.kv.deleteRange({ key: bytes(node.place) });
  await node.kv.put({ key: bytes("job/second") });
  await node.kv.put({ key: bytes(node.place), lease: node.lease });
  await node.free();
  const outcomes = calls.map(async ({ isWon }) => ({ isWon: await isWon }));
  expect(await soon(Promise.all(outcomes))).toEqual([{ isWon: false }, { isWon: false }]);
});

test.each(WAITS)("a cancelled call does not release %s that another call has just won", async (_, wait) => {
  const node = await startTwoCalls(wait);
  for (const ending of [0, 1]) {
    for (let turns = 0; turns < 12; turns += 2) {
      const calls = await node.begin();
      await node.free();
      await pause(turns);
      calls[ending]?.end();
      const when = `call ${ending} ends after ${turns} turns`;
      expect(await soon(calls[1 - ending]?.isWon ?? Promise.resolve(false)), when).toBe(true);
      await pause(LEAVING_TURNS);
      expect(await node.queue(), when).toEqual([node.place]);
      await node.clear();
    }
  }
});

test.each(WAITS)(
  "the holder of %s keeps it when a repeated call is cancelled at any point",
  async (_, wait) => {
    const node = await start();
    const lease = await node.grant();
    await wait(node.transport, lease);
    const before = await node.queue();
    for (let turns = 0; turns < 16; turns += 1) {
      const leaving = new AbortController();
      const ended = wait(node.transport, lease, leaving.signal).catch(() => undefined);
      await pause(turns);
      leaving.abort();
      await ended;
      await pause(LEAVING_TURNS);
      expect(await node.queue(), `after ${turns} turns`).toEqual(before);
    }
  },
);

test.each(WAITS)("a place in the queue for %s is freed when all its calls have ended", async (_, wait) => {
  const node = await startTwoCalls(wait);
  for (const order of [[0, 1] as const, [1, 0] as const]) {
    const calls = await node.begin();
    for (const ending of order) {
      calls[ending]?.end();
      await pause(LEAVING_TURNS);
    }
    expect(await node.queue(), `first ${order[0]}`).toEqual(["job/first"]);
  }
});

test.each(WAITS)("only keys under its name block %s", async (_, wait) => {
  const node = await start();
  for (const key of ["job", "job.", "job0", "jobs/1"]) await node.kv.put({ key: bytes(key) });
  await node.leases.leaseGrant({ ID: -2n, TTL: 60n });
  expect(await soon(wait(node.transport, -2n))).toBeDefined();
  expect(await node.queue()).toEqual(["job/fffffffffffffffe"]);
  expect((await node.election.leader({ name })).kv).toMatchObject({ lease: -2n });
});

test.each(WAITS)("only the next waiter for %s is woken, and only by a release", async (_, wait) => {
  const node = await start();
  await node.kv.put({ key: bytes("job/first") });
  const waiting: Promise<unknown>[] = [];
  for (const count of [1, 2, 3]) {
    waiting.push(wait(node.transport, await node.grant()).catch(() => undefined));
    await turnsUntil(() => node.held().watches === count);
  }
  const reads = vi.spyOn(node.parts.node, "readIndex");
  await node.kv.put({ key: bytes("job/first"), value: bytes("still mine") });
  await node.kv.deleteRange({ key: bytes("job/first") });
  expect(await soon(Promise.race(waiting))).toBeDefined();
  // One read checks for earlier waiters, and one that the waiter still has its place.
  expect(reads).toHaveBeenCalledTimes(2);
  await node.parts.calls.drain(0);
});

test.each(WAITS)("a failed call for %s revokes its implicit lease, but not the caller's", async (_, wait) => {
  const node = await start();
  const ID = await node.grant();
  await node.kv.put({ key: bytes("other") });
  const reads = vi
    .spyOn(node.parts.node, "readIndex")
    .mockRejectedValue(new RaftNodeError("inboxFull", "too many pending requests"));
  for (const lease of [0n, ID]) {
    await expect(wait(node.transport, lease)).rejects.toThrow("etcdserver: too many requests");
    expect(node.parts.machine.recordCount, "the call has left the queue").toBe(1n);
  }
  reads.mockRestore();
  expect((await node.leases.leaseLeases({})).leases).toMatchObject([{ ID }]);
  expect(await node.queue()).toEqual([]);
});

test("a queue key keeps its lease on every update, and its value on a lock request", async () => {
  const { election, lock, grant } = await start();
  const lease = await grant();
  const { leader } = await election.campaign({ name, lease, value: bytes("one") });
  await election.proclaim({ leader, value: bytes("two") });
  expect((await election.leader({ name })).kv).toMatchObject({ lease, value: bytes("two") });
  await lock.lock({ name, lease });
  expect((await election.leader({ name })).kv).toMatchObject({ lease, value: bytes("two") });
  await election.campaign({ name, lease });
  expect((await election.leader({ name })).kv).toMatchObject({ lease, value: bytes("") });
});

test("a campaign returns its implicit lease, and unlock deletes only the exact key", async () => {
  const { lock, election, kv, queue } = await start();
  const { leader = expect.unreachable() } = await election.campaign({ name });
  expect((await election.leader({ name })).kv?.lease).toBe(leader.lease);
  await election.resign({ leader });
  for (const key of ["job/1", "job/10"]) await kv.put({ key: bytes(key) });
  await lock.unlock({ key: bytes("job/1") });
  expect(await queue()).toEqual(["job/10"]);
});

test("rejected election calls return etcd's errors and change nothing", async () => {
  const { election, lock, grant, queue } = await start();
  const noField = [Code.InvalidArgument, '"leader" field must be provided'] as const;
  const noLease = [Code.NotFound, "etcdserver: requested lease not found"] as const;
  const leader = { name, key: bytes("job/gone"), rev: 3n, lease: await grant() };
  for (const [call, code, rawMessage] of [
    [() => election.leader({ name }), Code.NotFound, "election: no leader"],
    [() => election.proclaim({ leader }), Code.FailedPrecondition, "election: not leader"],
    [() => election.proclaim({}), ...noField],
    [() => election.resign({}), ...noField],
    [() => election.campaign({ name, lease: 404n }), ...noLease],
    [() => lock.lock({ name, lease: 404n }), ...noLease],
  ] as const) {
    await expect(call()).rejects.toMatchObject({ code, rawMessage });
  }
  expect(await queue()).toEqual([]);
});

test("cleanup after a call uses the caller's token, has a deadline and ignores errors", async () => {
  const ended = { ...directContext(Lock.method.lock), signal: AbortSignal.abort() };
  ended.requestHeader.set("token", "of ann");
  const seen: { context: HandlerContext; wasAborted: boolean }[] = [];
  await cleanUp(ended, async (context) => {
    await pause(1);
    seen.push({ context, wasAborted: context.signal.aborted });
    throw new Error("there is no leader");
  });
  expect(seen).toMatchObject([{ wasAborted: false, context: { signal: { aborted: true } } }]);
  expect(seen[0]?.context.requestHeader.get("token")).toBe("of ann");
  expect(seen[0]?.context.timeoutMs()).toBeLessThanOrEqual(5_000);
});

/** Runs `meanwhile` right after the node next reads the queue, before it starts to watch it. */
function afterNextRead(meanwhile: () => Promise<unknown>): void {
  const { range } = EtcdStore.prototype;
  const read = vi.spyOn(EtcdStore.prototype, "range");
  onTestFinished(() => read.mockRestore());
  read.mockImplementationOnce(async function (this: EtcdStore, ...given) {
    const response = await range.apply(this, given);
    await meanwhile();
    return response;
  });
}

test.each([
  ["is still in the history", 0],
  ["has been compacted", 20],
])("a release right after the queue is read is not missed when it %s", async (_, changes) => {
  const { kv, lock, election, grant } = await start();
  const leave = (key: string) => async () => {
    await kv.put({ key: bytes(key), value: bytes("final value") });
    await kv.deleteRange({ key: bytes(key) });
    for (let change = 0; change < changes; change += 1) await kv.put({ key: bytes("other") });
  };
  for (const key of ["job/first", "job/second"]) await kv.put({ key: bytes(key) });
  const leaving = new AbortController();
  onTestFinished(() => leaving.abort());
  afterNextRead(leave("job/first"));
  const holders = election.observe({ name }, { signal: leaving.signal })[Symbol.asyncIterator]();
  for (const key of ["job/first", "job/second"]) {
    expect((await soon(holders.next()))?.value).toMatchObject({ kv: { key: bytes(key) } });
  }
  leaving.abort();
  const lease = await grant();
  afterNextRead(leave("job/second"));
  expect(await soon(lock.lock({ name, lease }))).toBeDefined();
});

test.each(WAITS)("the implicit lease for %s survives a failed renewal", async (_, wait) => {
  const node = await start();
  await node.kv.put({ key: bytes("job/first") });
  const waiting = wait(node.transport, 0n);
  await turnsUntil(() => node.held().watches > 0);
  const keep = vi.spyOn(node.parts.writer.lessor, "keep");
  keep.mockRejectedValueOnce(new RaftNodeError("inboxFull", "too many pending requests"));
  await node.clock.advance(70_000);
  expect(await node.queue()).toHaveLength(2);
  // Without the final renewal, the client could not rely on the full TTL.
  keep.mockRejectedValueOnce(new RaftNodeError("inboxFull", "too many pending requests"));
  await node.kv.deleteRange({ key: bytes("job/first") });
  await expect(soon(waiting)).rejects.toThrow("etcdserver: too many requests");
  expect(await node.queue()).toEqual([]);
});
