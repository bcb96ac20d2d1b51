// Leases as replicated state: which keys a revocation deletes, which commands are rejected, and that leases survive a restart and
// a snapshot restore.

import { create, toBinary } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { TxnRequestSchema as EtcdTxnRequestSchema } from "../../../../src/gen/etcd/rpc_pb.js";
import { TxnRequestSchema } from "../../../../src/gen/raftnode/kv_pb.js";
import { KvLeaseSchema } from "../../../../src/gen/records/store_pb.js";
import {
  decodeResult,
  encodeAllowFormat,
  encodeCheckpointLeases,
  encodeEtcdTxn,
  encodeExpireLease,
  encodeGrantLease,
  encodeRevokeLease,
  encodeSet,
  encodeTxn,
} from "../../../../src/store/kv/commands/kv-command.js";
import { formatWith } from "../../../../src/store/kv/kv-formats.js";
import { intervalSpan } from "../../../../src/store/kv/kv-key-range.js";
import {
  MAX_KEYS_PER_LEASE,
  MAX_LEASE_TTL_MS,
  MAX_LEASED_KEYS,
  MAX_LEASES,
} from "../../../../src/store/kv/kv-limits.js";
import type { KvStateMachine } from "../../../../src/store/kv/kv-state-machine.js";
import type { LeasedWrite } from "../../../../src/store/kv/metadata/kv-leases.js";
import { LeaseKeys } from "../../../../src/store/kv/metadata/lease-keys.js";
import { propertyRuns } from "../../../support/property.js";
import { openMachine } from "../open-machine.js";
import { eventsAt } from "../read-at-once.js";
import { inChunks, memoryStore, snapshotBytes } from "../support.js";

const TERM = 3n;
const TTL_MS = 10_000;

async function applyNext(machine: KvStateMachine, ...commands: Uint8Array[]) {
  const first = machine.appliedIndex + 1n;
  const entries = commands.map((data, at) => ({ index: first + BigInt(at), term: TERM, data }));
  const results = await machine.apply(entries, machine.appliedIndex + BigInt(entries.length));
  return results.map(decodeResult);
}

function set(key: string, leaseId = 0n): Uint8Array {
  return encodeSet(key, Buffer.from("1"), { leaseId });
}

function txnOf(...writes: readonly LeasedWrite[]): Uint8Array {
  const success = writes.map((value) => ({ operation: { case: "set", value } }) as const);
  return encodeTxn(create(TxnRequestSchema, { success }));
}

function etcdTxnOf(...writes: readonly LeasedWrite[]): Uint8Array {
  const success = writes.map(({ key, leaseId: lease }) => {
    return { request: { case: "requestPut", value: { key: Buffer.from(key), lease } } } as const;
  });
  return encodeEtcdTxn(create(EtcdTxnRequestSchema, { success }));
}

function seen(machine: KvStateMachine) {
  return [...machine.leases].map(({ id, ttlMs, keys }) => ({ id, ttlMs, keys: [...keys].sort() }));
}

describe("granting a lease", () => {
  test("assigns a free id, or the requested one unless it is taken", async () => {
    const { machine } = await openMachine();
    // The store would choose the index of the entry.
    const [own, chosen, taken] = await applyNext(
      machine,
      encodeGrantLease(2n, TTL_MS),
      encodeGrantLease(0n, TTL_MS),
      encodeGrantLease(2n, 99_000),
    );
    expect([own?.leaseId, chosen?.leaseId, taken?.refused]).toEqual([2n, 3n, true]);
    expect(seen(machine)).toEqual([
      { id: 2n, ttlMs: TTL_MS, keys: [] },
      { id: 3n, ttlMs: TTL_MS, keys: [] },
    ]);
  });

  test("enforces the limits on TTL and value size", async () => {
    const { machine } = await openMachine();
    const [short, long] = await applyNext(machine, encodeGrantLease(0n, 999), encodeGrantLease(0n, 2 ** 31));
    expect([short?.rejected, long?.rejected]).toEqual([
      "ttl_ms is 999: give 1,000 to 86,400,000",
      "ttl_ms is 2147483648: give 1,000 to 86,400,000",
    ]);
    await applyNext(machine, encodeGrantLease(1n, TTL_MS));
    const [large] = await applyNext(machine, encodeSet("a", Buffer.alloc(20_000), { leaseId: 1n }));
    expect(large?.rejected).toMatch(/with a lease at most 16,384 are allowed/);
  });
});

/** @param counts the number of keys of each lease, from lease 1 on. Their names do not matter. */
function storeWithLeases(counts: readonly number[]) {
  const { state, apply } = memoryStore();
  const names = Array.from({ length: MAX_KEYS_PER_LEASE }, (_, at) => `k${at}`);
  const first = (count: number) => names.slice(0, count).reduce((own, key) => own.add(key), new LeaseKeys());
  const most = first(names.length);
  const keys = counts.map((count) => (count === most.size ? most : first(count)));
  const ids = counts.map((_, at) => BigInt(at + 1));
  state.leases.load(
    ids.map((leaseId) => toBinary(KvLeaseSchema, create(KvLeaseSchema, { leaseId, ttlMs: BigInt(TTL_MS) }))),
    new Map(keys.map((own, at) => [BigInt(at + 1), own])),
  );
  return { state, run: (data: Uint8Array) => decodeResult(apply(data)) };
}

test("a store in an earlier command format holds 10,000 leases", () => {
  const { state, run } = storeWithLeases(Array(10_000).fill(0));
  expect(run(encodeGrantLease(0n, TTL_MS)).overLimit).toMatch(/there are 10,000 leases/);
  expect([run(encodeRevokeLease(5n)).existed, run(encodeGrantLease(0n, TTL_MS)).overLimit]).toEqual([
    true,
    "",
  ]);
  expect(run(encodeGrantLease(0n, TTL_MS)).overLimit).toMatch(/there are 10,000 leases/);
  expect(run(encodeGrantLease(1n, TTL_MS))).toMatchObject({ refused: true, leaseId: 1n, overLimit: "" });
  expect(state.leases.count).toBe(10_000);
});

test("command format 5 allows more and longer leases, up to a limit", () => {
  const { state, run } = storeWithLeases([]);
  run(encodeAllowFormat(formatWith("multiVersion")));
  expect(run(encodeGrantLease(0n, MAX_LEASE_TTL_MS + 1)).rejected).toMatch(/give 1,000 to 9,000,000,000,000/);
  for (let id = 2n; id <= MAX_LEASES; id += 1n) state.leases.grant(id, TTL_MS);
  expect(run(encodeGrantLease(1n, MAX_LEASE_TTL_MS))).toMatchObject({ leaseId: 1n, overLimit: "" });
  expect(run(encodeGrantLease(0n, TTL_MS)).overLimit).toMatch(/there are 200,000 leases/);
});

test("a checkpoint survives a restart, and applies only in its term and to the grant that it names", async () => {
  const { machine, dir } = await openMachine();
  await applyNext(machine, encodeAllowFormat(formatWith("multiVersion")), encodeGrantLease(1n, TTL_MS));
  const checkpoint = (term: bigint, grantedIndex: bigint, remainingMs: bigint): Uint8Array =>
    encodeCheckpointLeases(term, [{ leaseId: 1n, grantedIndex, remainingMs }]);
  await applyNext(
    machine,
    checkpoint(TERM, 2n, 700n),
    checkpoint(TERM - 1n, 2n, 5n),
    checkpoint(TERM, 1n, 5n),
  );
  await machine.close();
  const { machine: reopened } = await openMachine({ dir });
  expect(reopened.leases.get(1n)).toMatchObject({ checkpointMs: 700, grantedIndex: 2n });
});

test("an expiry does not revoke a later lease with the same id", async () => {
  const { machine } = await openMachine();
  const grant = encodeGrantLease(1n, TTL_MS);
  await applyNext(
    machine,
    encodeAllowFormat(formatWith("multiVersion")),
    grant,
    encodeRevokeLease(1n),
    grant,
  );
  const results = await applyNext(machine, encodeExpireLease(1n, TERM, 2n), encodeExpireLease(1n, TERM, 4n));
  expect(results.map(({ existed }) => existed)).toEqual([false, true]);
});

test("a grant without an id, as older versions propose, derives one from its log index", () => {
  const { state, run } = storeWithLeases([]);
  const ids = [[], [5n], [5n, 9n]].map((restoredRevisions) => {
    state.restoredRevisions = restoredRevisions;
    return run(encodeGrantLease(0n, TTL_MS)).leaseId;
  });
  expect(ids).toEqual([1n, 1_000_000_002n, 2_000_000_003n]);
});

test.each(Object.entries({ txnOf, etcdTxnOf }))(
  "limits on leased keys count a whole transaction plus existing keys: %s",
  (_, txn) => {
    const to = (leaseId: bigint, ...names: readonly string[]) => names.map((key) => ({ key, leaseId }));
    const one = storeWithLeases([MAX_KEYS_PER_LEASE - 1]);
    expect(one.run(txn(...to(1n, "a", "b"))).overLimit).toMatch(/^lease 1 has 10,000 keys/);
    expect(one.state.revision).toBe(0n);
    expect(one.run(txn(...to(1n, "a", "k1"), ...to(0n, "free"))).overLimit).toBe("");
    expect([one.run(set("b", 1n)).overLimit, one.run(set("a", 1n)).overLimit]).toEqual([
      "lease 1 has 10,000 keys, the most that are allowed",
      "",
    ]);

    const full = Array<number>(MAX_LEASED_KEYS / MAX_KEYS_PER_LEASE - 1).fill(MAX_KEYS_PER_LEASE);
    const all = storeWithLeases([...full, MAX_KEYS_PER_LEASE - 2, 0, 0, 0]);
    const [first, second, third] = [101n, 102n, 103n];
    const problem = "1,000,000 keys are attached to leases, the most that are allowed";
    expect(all.run(txn(...to(first, "a"), ...to(second, "b"), ...to(third, "c"))).overLimit).toBe(problem);
    expect(all.run(txn(...to(first, "a"), ...to(second, "b"))).overLimit).toBe("");
    expect([all.run(set("c", third)).overLimit, all.run(set("a", first)).overLimit]).toEqual([problem, ""]);
    expect([all.state.revision, all.state.leases.keyCount]).toEqual([2n, MAX_LEASED_KEYS]);
  },
);

test("from format 6 on, one lease holds more than 10,000 keys", () => {
  const { state, run } = storeWithLeases([MAX_KEYS_PER_LEASE]);
  run(encodeAllowFormat(formatWith("multiVersion")));
  expect(run(set("a", 1n)).overLimit).toMatch(/^lease 1 has 10,000 keys/);
  run(encodeAllowFormat(6));
  expect([run(set("a", 1n)).overLimit, state.leases.get(1n)?.keys.size]).toEqual([
    "",
    MAX_KEYS_PER_LEASE + 1,
  ]);
});

test("the keys of a lease behave as a set in byte order", async () => {
  const keyOf = (n: number): string => `${["a", "\uffee", "\u{1f600}"][n % 3]}${n}`;
  const bound = fc.nat(1_200).map((n) => Buffer.from(keyOf(n)));
  const run = fc.tuple(fc.boolean(), fc.nat(600), fc.nat(600));
  const intervals = fc.array(
    fc.tuple(fc.oneof(fc.constant(Buffer.of()), bound), fc.option(bound, { nil: undefined })),
  );
  await fc.assert(
    fc.property(fc.array(run), intervals, (runs, bounds) => {
      const [keys, model] = [new LeaseKeys(), new Set<string>()];
      for (const [adds, from, count] of runs) {
        for (let n = from; n < from + count; n += 1)
          for (const each of [keys, model]) each[adds ? "add" : "delete"](keyOf(n));
      }
      const sorted = [...model]
        .map((key) => Buffer.from(key))
        .sort(Buffer.compare)
        .map(String);
      expect([keys.size, [...keys].join(), keys.has("a300")]).toEqual([
        model.size,
        sorted.join(),
        model.has("a300"),
      ]);
      const spans = bounds.map(([start, end]) => intervalSpan(start, end));
      expect(keys.areWithin(spans)).toBe(sorted.every((key) => spans.some((span) => span.includes(key))));
    }),
    propertyRuns(40),
  );
});

test.each([
  { format: formatWith("multiVersion"), order: "UTF-16 units", last: ["\u{1f600}", "\uffee"] },
  { format: 6, order: "bytes", last: ["\uffee", "\u{1f600}"] },
])("format $format deletes the keys of a lease in the order of their $order", ({ format, last }) => {
  const { state, run } = storeWithLeases([0]);
  run(encodeAllowFormat(format));
  const keys = ["B", "a", "a10", "a9", "z", "ä", ...last];
  for (const key of keys.toReversed()) run(set(key, 1n));
  const { revision } = run(encodeRevokeLease(1n));
  expect(eventsAt(state.history, revision).map(({ key }) => key)).toEqual(keys);
});

test("a binary key is deleted with its lease after a restart", async () => {
  const { machine, dir } = await openMachine();
  const put = { case: "requestPut", value: { key: Buffer.of(0xff), lease: 1n } } as const;
  const txn = encodeEtcdTxn(create(EtcdTxnRequestSchema, { success: [{ request: put }] }));
  await applyNext(machine, encodeGrantLease(1n, TTL_MS), txn);
  await machine.close();
  const { machine: again } = await openMachine({ dir });
  expect(again.recordCount).toBe(1n);
  await applyNext(again, encodeRevokeLease(1n));
  expect(again.recordCount).toBe(0n);
});

test("leases survive a restart and a snapshot, and delete their keys in the same order", async () => {
  const { machine, dir } = await openMachine();
  await applyNext(
    machine,
    encodeGrantLease(5n, TTL_MS),
    encodeGrantLease(4n, 2_000),
    encodeGrantLease(6n, 2_000),
    set("z", 5n),
    set("ä", 5n),
    set("b", 5n),
    set("other", 4n),
    set("free"),
    encodeRevokeLease(6n),
  );
  const expected = seen(machine).sort((a, b) => Number(a.id - b.id));
  await machine.close();
  const { machine: reopened } = await openMachine({ dir });
  expect(seen(reopened)).toEqual(expected);
  expect(reopened.leases.keyCount).toBe(4);

  const { machine: restored } = await openMachine();
  const body = await snapshotBytes(reopened);
  await restored.restore(reopened.appliedIndex, inChunks(body, 100));
  expect(seen(restored)).toEqual(expected);
  for (const each of [reopened, restored]) {
    await applyNext(each, set("a", 5n), encodeRevokeLease(5n));
    expect(eventsAt(each.history, each.revision).map(({ key }) => key)).toEqual(["a", "b", "z", "ä"]);
  }
  expect((await snapshotBytes(restored)).equals(await snapshotBytes(reopened))).toBe(true);
});
