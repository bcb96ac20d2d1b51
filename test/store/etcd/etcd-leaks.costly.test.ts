// Checks that a node holds no resources after callers of etcd's API have left, at whatever point they leave.

import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { Election } from "../../../src/gen/etcd/election_pb.js";
import { Lock } from "../../../src/gen/etcd/lock_pb.js";
import { KV, Lease, Watch } from "../../../src/gen/etcd/rpc_pb.js";
import { type MemoryNode, NOTHING, soon, startMemoryNode, turnsUntil } from "../memory-node.js";

const bytes = (text: string) => Uint8Array.from(Buffer.from(text));
const name = bytes("job");
const MAX_POLLS = 100;

async function start() {
  const node = await startMemoryNode(onTestFinished);
  const kv = createClient(KV, node.transport);
  const lease = createClient(Lease, node.transport);
  return {
    ...node,
    /** Resolves once the queue has `length` keys. */
    queueOf: async (length: number) => {
      let found: string[] = [];
      for (let polls = 0; polls < MAX_POLLS; polls += 1) {
        const { kvs } = await kv.range({ key: bytes("job/"), rangeEnd: bytes("job0") });
        found = kvs.map(({ key }) => Buffer.from(key).toString());
        if (found.length === length) return found;
      }
      throw new Error(`not ${length} but ${found.length} are in the queue`);
    },
    /** Takes the lock with a key that never expires. */
    occupy: () => kv.put({ key: bytes("job/first") }),
    free: () => kv.deleteRange({ key: bytes("job/first") }),
    grant: async () => (await lease.leaseGrant({ TTL: 3_600n })).ID,
  };
}

type Wait = (transport: MemoryNode["transport"], lease: bigint, signal: AbortSignal) => Promise<unknown>;

const WAITS: readonly (readonly [string, Wait])[] = [
  ["a lock", (transport, lease, signal) => createClient(Lock, transport).lock({ name, lease }, { signal })],
  [
    "an election",
    (transport, lease, signal) => createClient(Election, transport).campaign({ name, lease }, { signal }),
  ],
];

test.each(WAITS)("cancelling a wait for %s at any point leaves nothing behind", async (_, wait) => {
  const node = await start();
  await node.occupy();
  for (let turns = 0; turns < 20; turns += 2) {
    const leaving = new AbortController();
    const ended = expect(wait(node.transport, 0n, leaving.signal)).rejects.toThrow();
    let turn = 0;
    await turnsUntil(() => turn++ === turns);
    leaving.abort();
    await ended;
    expect(await node.left(), `after ${turns} turns`).toEqual(NOTHING);
    await node.queueOf(1);
  }
});

test.each(WAITS)("cancelling a wait for %s under the caller's lease leaves the queue", async (_, wait) => {
  const node = await start();
  await node.occupy();
  const leaving = new AbortController();
  const ended = expect(wait(node.transport, await node.grant(), leaving.signal)).rejects.toThrow();
  await node.queueOf(2);
  await turnsUntil(() => node.parts.machine.history.listeners > 0);
  leaving.abort();
  await ended;
  await node.queueOf(1);
  expect(await node.left()).toEqual(NOTHING);
});

test.each(WAITS)("a caller without a lease keeps its place while it waits for %s", async (_, wait) => {
  const node = await start();
  await node.occupy();
  const waiting = wait(node.transport, 0n, new AbortController().signal);
  const queue = await node.queueOf(2);
  await node.clock.advance(150_000);
  expect(await node.queueOf(2)).toEqual(queue);
  await node.free();
  expect(await soon(waiting)).toBeDefined();
  expect(await node.left()).toEqual(NOTHING);
  // Once acquired, the key lasts only as long as its lease.
  await node.clock.advance(55_000);
  await node.queueOf(1);
  await node.clock.advance(10_000);
  await node.queueOf(0);
});

async function* forever<T>(first: T, signal: AbortSignal): AsyncGenerator<T> {
  yield first;
  await new Promise((resolve) => signal.addEventListener("abort", resolve, { once: true }));
}

type Open = (
  transport: MemoryNode["transport"],
  lease: bigint,
  signal: AbortSignal,
) => AsyncIterable<unknown>;

const watch = { requestUnion: { case: "createRequest", value: { key: name } } } as const;
const observe: Open = (transport, _, signal) =>
  createClient(Election, transport).observe({ name }, { signal });
const STREAMS: readonly (readonly [string, Open])[] = [
  [
    "a watch",
    (transport, _, signal) => createClient(Watch, transport).watch(forever(watch, signal), { signal }),
  ],
  [
    "a lease keep-alive stream",
    (transport, ID, signal) =>
      createClient(Lease, transport).leaseKeepAlive(forever({ ID }, signal), { signal }),
  ],
  ["an election observer", observe],
];

test("cancelled streams hold no resources, before or after their first response", async () => {
  const node = await start();
  const ID = await node.grant();
  for (const [, open] of STREAMS) {
    for (const isOccupied of [false, true]) {
      await (isOccupied ? node.occupy() : node.free());
      const leaving = new AbortController();
      const responses = open(node.transport, ID, leaving.signal)[Symbol.asyncIterator]();
      const first = responses.next().catch(() => undefined);
      if (isOccupied) expect(await soon(first)).toMatchObject({ done: false });
      leaving.abort();
      await soon(first);
      await soon(responses.next().catch(() => undefined));
      expect(await node.left()).toEqual(NOTHING);
    }
  }
});

/** Resolves with the error, which tells the client whether to fail over. */
const endOf = (call: Promise<unknown>) => call.then(() => "no error", ConnectError.from);

function signalOfTest(): AbortSignal {
  const leaving = new AbortController();
  onTestFinished(() => leaving.abort());
  return leaving.signal;
}

const STOPPED = { code: Code.Unavailable, rawMessage: "etcdserver: server stopped" };

test.each(STREAMS)("%s ends as soon as the node stops, even while idle", async (_, open) => {
  const node = await start();
  await node.occupy();
  const responses = open(node.transport, await node.grant(), signalOfTest())[Symbol.asyncIterator]();
  await responses.next();
  const end = endOf(responses.next());
  let turn = 0;
  await turnsUntil(() => turn++ === 10);
  await node.parts.calls.drain(0);
  expect(await soon(end)).toMatchObject(STOPPED);
});

type Event = (node: MemoryNode) => unknown;

test.each<[string, Event, object]>([
  ["stops", ({ parts }) => parts.calls.drain(0), STOPPED],
  [
    "is partitioned",
    ({ parts }) => vi.spyOn(parts.node, "leaderId", "get").mockReturnValue(undefined),
    { code: Code.Unavailable, rawMessage: "etcdserver: no leader" },
  ],
  [
    "is removed",
    ({ parts }) => vi.spyOn(parts.node, "isMember", "get").mockReturnValue(false),
    { code: Code.Unavailable, rawMessage: expect.stringContaining("is not a member") },
  ],
])("waits for locks and elections fail when the node %s", async (_, happen, expected) => {
  const node = await start();
  await node.occupy();
  const signal = signalOfTest();
  const holders = observe(node.transport, 0n, signal)[Symbol.asyncIterator]();
  await holders.next();
  const ends = [endOf(holders.next())];
  for (const [, wait] of WAITS) ends.push(endOf(wait(node.transport, await node.grant(), signal)));
  await turnsUntil(() => node.held().watches === ends.length);
  await happen(node);
  for (let second = 0; second < 3; second += 1) {
    await node.clock.advance(1_000);
    await turnsUntil(() => [0, ends.length].includes(node.held().watches));
  }
  expect(await soon(Promise.all(ends))).toMatchObject(ends.map(() => expected));
});
