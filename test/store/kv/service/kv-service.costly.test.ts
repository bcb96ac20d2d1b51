// KvService on a node that always leads, without log, disk or network: validation, responses and the resulting state.

import type { CallOptions } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { ReadConsistency } from "../../../../src/gen/raftnode/common_pb.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import { encodeAllowFormat, encodeSet } from "../../../../src/store/kv/commands/kv-command.js";
import { NEWEST_COMMAND_FORMAT } from "../../../../src/store/kv/kv-formats.js";
import { encodePageToken } from "../../../../src/store/kv/service/kv-page-token.js";
import { outcomeOf } from "../../../support/calls.js";
import { firstOf } from "../../../support/iteration.js";
import { ALL, bytes, type Client, MAX_VALUE_BYTES, startService } from "../memory-service.js";

const id = (clientBytes: number, sequence = 1n, finishedBelow = 0n) => ({
  writeId: { clientId: bytes(clientBytes), sequence, finishedBelow },
});
const gets = (count: number) =>
  Array.from({ length: count }, () => ({ operation: { case: "get" as const, value: { key: "k" } } }));
const interval = (start: string, end: string) => ({
  range: { range: { case: "interval" as const, value: { start, end } } },
});
const setOf = (length: number) => ({
  operation: { case: "set" as const, value: { key: "k", value: bytes(length) } },
});

/** For each limit: a size just within it, one just beyond it, and the reason of the error. */
const LIMITS: Readonly<
  Record<
    string,
    readonly [
      send: (client: Client, size: number) => PromiseLike<unknown>,
      within: number,
      beyond: number,
      reason?: string,
    ]
  >
> = {
  "key to set": [(client, size) => client.set({ key: "k".repeat(size) }), 16_384, 16_385],
  "key to delete": [(client, size) => client.delete({ key: "k".repeat(size) }), 16_384, 16_385],
  "key to get": [(client, size) => client.get({ key: "k".repeat(size) }), 16_384, 16_385],
  "key to check for existence": [(client, size) => client.exists({ key: "k".repeat(size) }), 1, 0],
  "key of two-byte characters": [(client, size) => client.get({ key: "ü".repeat(size) }), 8_192, 8_193],
  prefix: [
    (client, size) => client.range({ range: { range: { case: "prefix", value: "k".repeat(size) } } }),
    16_384,
    16_385,
  ],
  "prefix of two-byte characters": [
    (client, size) => client.deleteRange({ range: { range: { case: "prefix", value: "ü".repeat(size) } } }),
    8_192,
    8_193,
  ],
  "start of an interval": [(client, size) => client.range(interval("k".repeat(size), "")), 16_384, 16_385],
  "end of an interval": [(client, size) => client.range(interval("a", "k".repeat(size))), 16_384, 16_385],
  "empty interval": [(client, size) => client.range(interval("k", "k".repeat(size))), 2, 1],
  "keys to watch": [(client, size) => firstOf(client.watch(interval("k".repeat(size), ""))), 16_384, 16_385],
  value: [
    (client, size) => client.set({ key: "k", value: bytes(size) }),
    MAX_VALUE_BYTES,
    MAX_VALUE_BYTES + 1,
    "tooLarge",
  ],
  "value in a transaction": [
    (client, size) => client.txn({ success: [setOf(size)] }),
    MAX_VALUE_BYTES,
    MAX_VALUE_BYTES + 1,
    "tooLarge",
  ],
  "value in the failure branch": [
    (client, size) => client.txn({ failure: [setOf(size)] }),
    MAX_VALUE_BYTES,
    MAX_VALUE_BYTES + 1,
    "tooLarge",
  ],
  "page size": [(client, limit) => client.range({ range: ALL, limit }), 10_000, 10_001],
  "revision of a range": [(client, at) => client.range({ range: ALL, revision: BigInt(at) }), 1, 1_000],
  comparisons: [
    (client, size) =>
      client.txn({
        compare: Array.from({ length: size }, () => ({
          key: "k",
          target: { case: "exists" as const, value: true },
        })),
      }),
    128,
    129,
  ],
  operations: [(client, size) => client.txn({ success: gets(size) }), 128, 129],
  "operations in the failure branch": [(client, size) => client.txn({ failure: gets(size) }), 128, 129],
  "shortest lease": [(client, ttlMs) => client.grantLease({ ttlMs }), 1_000, 999],
  "longest lease": [(client, ms) => client.grantLease({ longTtlMs: BigInt(ms) }), 9e12, 9e12 + 1],
  "shortest progress interval": [
    (client, ms) => firstOf(client.watch({ range: ALL, progressIntervalMs: ms })),
    100,
    99,
  ],
  "longest progress interval": [
    (client, ms) => firstOf(client.watch({ range: ALL, progressIntervalMs: ms })),
    600_000,
    600_001,
  ],
  "client id": [(client, size) => client.set({ key: "k", ...id(size) }), 16, 15],
  "overlong client id": [(client, size) => client.set({ key: "k", ...id(size) }), 16, 17],
  "first write of a client": [(client, at) => client.set({ key: "k", ...id(16, BigInt(at)) }), 1, 0],
  "finished writes": [(client, below) => client.set({ key: "k", ...id(16, 5n, BigInt(below)) }), 5, 6],
};

const CHECKED_ON_APPLY = ["client id", "overlong client id", "first write of a client", "finished writes"];

test.each(Object.entries(LIMITS))(
  "accepts a request at the limit and rejects one beyond it: %s",
  async (name, [send, within, beyond, reason = "invalidArgument"]) => {
    const { client, state, apply, seen } = startService();
    apply(encodeAllowFormat(NEWEST_COMMAND_FORMAT));
    await client.grantLease({ leaseId: 1n, ttlMs: 1_000 });
    await client.set({ key: "other" });
    expect(await outcomeOf(send(client, within))).toBe("ok");
    const before = state.revision;
    seen.essential = [];
    expect(await outcomeOf(send(client, beyond))).toBe(reason);
    expect(state.revision).toBe(before);
    expect(seen.essential, "proposals").toHaveLength(CHECKED_ON_APPLY.includes(name) ? 1 : 0);
  },
);

test("values are limited to 1.5 MiB by default", async () => {
  const { client } = startService({ maxValueBytes: undefined });
  expect(await outcomeOf(client.set({ key: "k", value: bytes(1_572_864) }))).toBe("ok");
  expect(await outcomeOf(client.set({ key: "k", value: bytes(1_572_865) }))).toBe("tooLarge");
});

const write = { value: bytes(1), writeId: { clientId: bytes(16), sequence: 1n } };
const remove = { operation: { case: "delete" as const, value: { key: "k" } } };

/** Every write call, and whether it only frees space. */
const WRITES: Readonly<
  Record<
    string,
    readonly [
      send: (client: Client, id: { writeId?: typeof write.writeId }) => PromiseLike<object>,
      essential: boolean,
    ]
  >
> = {
  set: [(client, writeId) => client.set({ key: "k", ...writeId }), false],
  delete: [(client, writeId) => client.delete({ key: "k", ...writeId }), true],
  deleteRange: [(client, writeId) => client.deleteRange({ range: ALL, ...writeId }), true],
  "txn that sets": [(client, writeId) => client.txn({ success: [setOf(1)], ...writeId }), false],
  "txn that may set": [
    (client, writeId) => client.txn({ success: [remove], failure: [setOf(1)], ...writeId }),
    false,
  ],
  "txn that deletes": [(client, writeId) => client.txn({ success: [remove], ...writeId }), true],
  grantLease: [(client, writeId) => client.grantLease({ ttlMs: 1_000, ...writeId }), false],
  revokeLease: [(client, writeId) => client.revokeLease({ leaseId: 1n, ...writeId }), true],
};

test.each(Object.entries(WRITES))(
  "a write with an unknown outcome is retried only if it has an id: %s",
  async (_, [send, essential]) => {
    const { transport, state, apply, seen } = startService();
    const { client } = startService({}, transport);
    apply(encodeAllowFormat(NEWEST_COMMAND_FORMAT));
    await client.grantLease({ leaseId: 1n, ttlMs: 1_000 });
    await client.set({ key: "k", leaseId: 1n });
    seen.losesResponses = 1;
    seen.essential = [];
    const response = await send(client, { writeId: write.writeId });
    expect(seen.essential).toEqual([essential, essential]);
    const { revision, leases } = state;
    const count = leases.count;
    // A repeat returns the stored result and is not applied again.
    expect(await send(client, { writeId: write.writeId })).toEqual(response);
    expect([state.revision, leases.count]).toEqual([revision, count]);
    seen.losesResponses = 1;
    expect(await outcomeOf(send(client, {}))).toBe("outcomeUnknown");
  },
);

/** Every unary call. */
const CALLS: Readonly<
  Record<Exclude<keyof Client, "watch">, (client: Client, call: CallOptions) => Promise<unknown>>
> = {
  set: (client, call) => client.set({ key: "k" }, call),
  delete: (client, call) => client.delete({ key: "k" }, call),
  deleteRange: (client, call) => client.deleteRange({ range: ALL }, call),
  txn: (client, call) => client.txn({ success: [remove] }, call),
  get: (client, call) => client.get({ key: "k" }, call),
  exists: (client, call) => client.exists({ key: "k" }, call),
  range: (client, call) => client.range({ range: ALL }, call),
  grantLease: (client, call) => client.grantLease({ ttlMs: 1_000 }, call),
  keepLease: (client, call) => client.keepLease({ leaseId: 1n }, call),
  revokeLease: (client, call) => client.revokeLease({ leaseId: 1n }, call),
  leases: (client, call) => client.leases({}, call),
};

test.each(Object.entries(CALLS))("the caller's deadline is passed to the node: %s", async (_, send) => {
  const leader = startService({ formats: { require: async () => {} } });
  const follower = startService({}, leader.transport);
  await leader.client.grantLease({ leaseId: 1n, ttlMs: 1_000 });
  leader.nodeCalls.length = 0;
  await send(follower.client, { timeoutMs: 50_000 });
  const deadlines = [...leader.nodeCalls, ...follower.nodeCalls].map(({ deadlineMs }) => deadlineMs);
  expect(deadlines).toHaveLength(1);
  expect(deadlines[0]).toBeGreaterThan(10_000);
  expect(deadlines[0]).toBeLessThanOrEqual(50_000);
});

test.each(["keepLease", "leases"] as const)(
  "an idempotent call with an unknown outcome is retried without an id: %s",
  async (name) => {
    const { transport, seen } = startService();
    const { client } = startService({}, transport);
    await client.grantLease({ leaseId: 1n, ttlMs: 1_000 });
    seen.catchUp = () => {
      seen.catchUp = () => {};
      throw new RaftNodeError("outcomeUnknown", "outcome unknown");
    };
    expect(await outcomeOf(CALLS[name](client, {}))).toBe("ok");
  },
);

test.each(["get", "exists", "range"] as const)("%s honours the requested consistency", async (name) => {
  const { client, apply, seen, nodeCalls } = startService();
  seen.catchUp = () => apply(encodeSet("k", bytes(1)));
  const read = async (consistency: ReadConsistency, maxStalenessMs = 0) =>
    (await client[name]({ key: "k", range: ALL, consistency, maxStalenessMs })).revision;
  expect(await read(ReadConsistency.SERIALIZABLE)).toBe(0n);
  expect(await read(ReadConsistency.LINEARIZABLE)).toBe(1n);
  expect(await read(ReadConsistency.LEADER_LEASE)).toBe(2n);
  expect(await read(ReadConsistency.SERIALIZABLE, 7)).toBe(3n);
  expect(nodeCalls).toMatchObject([{ lease: false }, { lease: true }, { maxStalenessMs: 7 }]);
});

test("a serializable read at a revision that the node has does not contact the leader", async () => {
  const { client, apply, nodeCalls } = startService();
  apply(encodeSet("a", bytes(1)));
  await client.range({ range: ALL, revision: 1n, consistency: ReadConsistency.SERIALIZABLE });
  expect(nodeCalls).toEqual([]);
});

test("responses include all fields of the store's result", async () => {
  const { client, apply } = startService();
  apply(encodeAllowFormat(NEWEST_COMMAND_FORMAT));
  for (const key of ["a", "b", "k", "k"]) await client.set({ key });
  expect(await client.grantLease({ leaseId: 9n, ttlMs: 7_000 })).toMatchObject({ leaseId: 9n, revision: 4n });
  expect(await client.grantLease({ leaseId: 9n, ttlMs: 1_000 })).toMatchObject({ refused: true });
  expect(await client.keepLease({ leaseId: 9n })).toMatchObject({ ttlMs: 7_000 });
  await client.delete({ key: "b" });
  expect(await client.set({ key: "k", value: bytes(2), leaseId: 9n })).toMatchObject({ revision: 6n });
  await client.set({ key: "z" });
  const record = { value: { length: 2 }, createRevision: 3n, modRevision: 6n, version: 3n, leaseId: 9n };
  expect(await client.get({ key: "k" })).toMatchObject({ found: true, ...record, revision: 7n });
  expect(await client.exists({ key: "k" })).toMatchObject({ exists: true, revision: 7n });
  expect(await client.leases({ keysPerLease: 1 })).toMatchObject({
    leases: [{ firstKeys: [{ key: "k", createRevision: 3n }] }],
  });
  expect(await client.deleteRange({ range: ALL, ifUnchangedSince: 6n })).toMatchObject({ refused: true });
  expect(await client.deleteRange({ range: ALL, limit: 1, previousEntries: true })).toMatchObject({
    deleted: 1n,
    revision: 8n,
    refused: false,
    more: true,
    entries: [{ key: "a" }],
  });
  expect(await client.revokeLease({ leaseId: 9n })).toMatchObject({ revoked: true, revision: 9n });
  expect(await client.revokeLease({ leaseId: 9n })).toMatchObject({ revoked: false, revision: 9n });
  expect(await client.delete({ key: "z" })).toMatchObject({ deleted: true, revision: 10n });
});

test.each([
  ["no comparison", [], "answerLost"],
  ["a comparison", [{ key: "k", target: { case: "exists" as const, value: true } }], "txnAnswerLost"],
])(
  "a repeated transaction with %s reports that its large result was not kept",
  async (_, compare, reason) => {
    const { client } = startService();
    await client.set({ key: "k", value: bytes(MAX_VALUE_BYTES) });
    const txn = { compare, success: gets(1), ...id(16) };
    expect(await outcomeOf(client.txn(txn))).toBe("ok");
    expect(await outcomeOf(client.txn(txn))).toBe(reason);
  },
);

test("ranges in a transaction are truncated to fit the response", async () => {
  const { client, apply } = startService();
  for (const key of ["a", "b"]) apply(encodeSet(key, bytes(2_100_000)));
  const { results } = await client.txn({
    success: [{ operation: { case: "range", value: { range: ALL } } }],
  });
  expect(
    results.map(({ result }) => result.case === "range" && [result.value.entries.length, result.value.more]),
  ).toEqual([[1, true]]);
});

test("conditions are evaluated against the key's current state", async () => {
  const { client } = startService();
  const ifAbsent = (value: boolean) => client.set({ key: "k", condition: { case: "ifAbsent", value } });
  const ifAt = (value: bigint) => client.set({ key: "k", condition: { case: "ifModRevision", value } });
  expect(await ifAbsent(true)).toMatchObject({ refused: false, modRevision: 1n });
  expect(await ifAbsent(true)).toMatchObject({ refused: true, modRevision: 1n, revision: 1n });
  expect(await ifAbsent(false)).toMatchObject({ refused: false, modRevision: 2n });
  expect(await ifAt(1n)).toMatchObject({ refused: true, modRevision: 2n });
  expect(await ifAt(2n)).toMatchObject({ refused: false, modRevision: 3n });
  expect(await client.delete({ key: "k", ifModRevision: 2n })).toMatchObject({
    refused: true,
    deleted: false,
  });
  expect(await client.delete({ key: "k", ifModRevision: 3n })).toMatchObject({
    refused: false,
    deleted: true,
  });
  expect(await client.get({ key: "k" })).toMatchObject({ found: false, revision: 4n });
  expect(await client.exists({ key: "k" })).toMatchObject({ exists: false, revision: 4n });
});

test("a condition on revision 0 is enforced and deletes no existing key", async () => {
  const { client, apply } = startService();
  apply(encodeAllowFormat(NEWEST_COMMAND_FORMAT));
  await client.set({ key: "k" });
  expect(await client.delete({ key: "k", ifModRevision: 0n })).toMatchObject({ refused: true });
  expect(await client.deleteRange({ range: ALL, ifUnchangedSince: 0n })).toMatchObject({ refused: true });
});

test("revisionOnly returns the revision and reveals nothing about the key", async () => {
  const { client } = startService();
  await client.set({ key: "k" });
  for (const key of ["k", ""]) {
    expect(await client.exists({ key, revisionOnly: true })).toMatchObject({ exists: false, revision: 1n });
  }
});

test("a retried transaction gets its first result, even if the other branch is too large", async () => {
  const { client, seen } = startService({ maxValueBytes: 2 ** 21 });
  const keys = ["a", "b", "c"];
  for (const key of keys) await client.set({ key, value: bytes(2 ** 21) });
  const failure = keys.map((key) => ({ operation: { case: "get" as const, value: { key } } }));
  const txn = (sequence: bigint) => ({
    compare: [{ key: "k", target: { case: "exists" as const, value: false } }],
    success: [setOf(1)],
    failure,
    ...id(16, sequence),
  });
  seen.losesResponses = 1;
  expect(await outcomeOf(client.txn(txn(1n)))).toBe("outcomeUnknown");
  expect(await client.txn(txn(1n))).toMatchObject({ succeeded: true, revision: 4n });
  expect(await outcomeOf(client.txn(txn(2n)))).toBe("tooLarge");
  expect(await outcomeOf(client.txn({ success: [setOf(1), ...failure] })), "without an id").toBe("tooLarge");
});

test("leases are listed by id, in pages, with the requested number of keys", async () => {
  const { client, clock } = startService();
  for (const leaseId of [3n, 1n, 2n]) await client.grantLease({ leaseId, ttlMs: 5_000 });
  for (const key of ["b", "a", "c"]) await client.set({ key, leaseId: 2n });
  await clock.advance(1_000);
  await client.keepLease({ leaseId: 3n });
  await clock.advance(999.5);
  const { leases, more } = await client.leases({ limit: 2, afterLeaseId: 1n, keysPerLease: 2 });
  expect(leases).toMatchObject([
    {
      leaseId: 2n,
      ttlMs: 5_000,
      keys: 3,
      firstKeys: [
        { key: "a", createRevision: 2n },
        { key: "b", createRevision: 1n },
      ],
    },
    { leaseId: 3n, ttlMs: 5_000, keys: 0, firstKeys: [] },
  ]);
  const [kept, renewed] = leases.map(({ remainingMs }) => remainingMs);
  expect((renewed ?? 0) - (kept ?? 0)).toBeGreaterThan(800);
  expect(more).toBe(false);
  expect(await client.leases({ limit: 2 })).toMatchObject({
    leases: [{ leaseId: 1n }, { leaseId: 2n }],
    more: true,
  });
  expect((await client.leases({})).leases).toHaveLength(3);
  await clock.advance(3_600.5);
  expect((await client.leases({})).leases).toMatchObject([{ leaseId: 3n }]);
  expect(await outcomeOf(client.keepLease({ leaseId: 2n }))).toBe("leaseNotFound");
  expect(await outcomeOf(client.set({ key: "k", leaseId: 2n }))).toBe("leaseNotFound");
  expect((await client.range({ range: ALL })).entries).toEqual([]);
});

test("lease pages are in numeric id order, even for large ids", async () => {
  const { client } = startService();
  const ids = [9n, 10n, 2n ** 53n, 2n ** 53n + 1n, 2n ** 64n - 1n];
  for (const leaseId of ids.toReversed()) await client.grantLease({ leaseId, ttlMs: 5_000 });
  const pages = await Promise.all(
    [0n, ...ids].map((afterLeaseId) => client.leases({ afterLeaseId, limit: 1 })),
  );
  expect(pages.map(({ leases }) => leases[0]?.leaseId)).toEqual([...ids, undefined]);
});

test("a lease listing shows at most 100 keys, but counts all", async () => {
  const { client } = startService();
  await client.grantLease({ leaseId: 1n, ttlMs: 5_000 });
  const success = Array.from({ length: 101 }, (_, at) => ({
    operation: { case: "set" as const, value: { key: `k${at}`, leaseId: 1n } },
  }));
  await client.txn({ success });
  for (const [keysPerLease, length] of [
    [0, 0],
    [100, 100],
    [1_000, 100],
  ] as const) {
    expect(await client.leases({ keysPerLease })).toMatchObject({
      leases: [{ keys: 101, firstKeys: { length } }],
    });
  }
});

test("a watch takes one of maxWatches slots and frees it however it ends", async () => {
  const { client, state, clock } = startService({ maxWatches: 2 });
  const idle = clock.timerCount;
  const watch = (fromRevision = 0n, signal?: AbortSignal) =>
    client.watch({ range: ALL, fromRevision }, signal && { signal })[Symbol.asyncIterator]();
  for (let time = 0; time < 3; time += 1) {
    const leaving = new AbortController();
    const watches = [watch(0n, leaving.signal), watch(0n, leaving.signal)];
    for (const each of watches) await each.next();
    expect(await outcomeOf(watch().next())).toBe("inboxFull");
    const ends = watches.map((each) => outcomeOf(each.next()));
    await expect.poll(() => state.history.listeners).toBe(2);
    leaving.abort();
    await Promise.all(ends);
    await expect.poll(() => [state.history.listeners, clock.timerCount]).toEqual([0, idle]);
    // These watches are rejected after they have taken a slot.
    for (let wrong = 0; wrong < 3; wrong += 1) expect(await outcomeOf(watch(9n).next())).toBe("compacted");
  }
});

test("a node catches up to a revision from another node, even for a serializable read", async () => {
  const { client, apply, seen } = startService();
  apply(encodeSet("a", bytes(1)));
  seen.catchUp = () => {
    seen.catchUp = () => {};
    apply(encodeSet("b", bytes(1)));
  };
  const pageToken = encodePageToken({ revision: 2n, after: "a" });
  const serializable = { range: ALL, consistency: ReadConsistency.SERIALIZABLE };
  expect((await client.range(serializable)).entries).toHaveLength(1);
  expect((await client.range({ ...serializable, pageToken })).entries).toMatchObject([{ key: "b" }]);
  seen.catchUp = () => {
    seen.catchUp = () => {};
    apply(encodeSet("c", bytes(1)));
  };
  expect(await firstOf(client.watch({ range: ALL, fromRevision: 4n }))).toMatchObject({ revision: 3n });
});

test("commands in a newer format are written only once all members support it", async () => {
  const requiredFormats: number[] = [];
  const require = async (format: number) => void requiredFormats.push(format);
  const { client } = startService({ formats: { require } });
  await client.set({ key: "k" });
  await client.txn({ success: [remove] });
  expect(requiredFormats).toEqual([]);
  const deletion = { operation: { case: "deleteRange" as const, value: { range: ALL } } };
  await client.deleteRange({ range: ALL });
  await client.txn({ failure: [deletion] });
  await client.txn({ success: [...gets(1), deletion] });
  expect(requiredFormats).toEqual([2, 2, 2]);
  const alone = startService();
  expect(await outcomeOf(alone.client.deleteRange({ range: ALL }))).toBe("unsupported");
  alone.apply(encodeAllowFormat(2));
  expect(await outcomeOf(alone.client.deleteRange({ range: ALL }))).toBe("ok");
});

test("a stopped node has no lease timer", async () => {
  const { clock, seen } = startService();
  expect(clock.timerCount).toBe(1);
  seen.stop();
  await clock.settle();
  expect(clock.timerCount).toBe(0);
});
