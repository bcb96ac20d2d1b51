// Range deletion on a real store, before and after its changes are flushed.

import { create } from "@bufbuild/protobuf";
import { expect, onTestFinished, test } from "vitest";
import { TxnRequestSchema as EtcdTxnSchema } from "../../../../src/gen/etcd/rpc_pb.js";
import {
  DeleteRangeRequestSchema,
  KeyRangeSchema,
  TxnRequestSchema,
} from "../../../../src/gen/raftnode/kv_pb.js";
import { KvRecordSchema } from "../../../../src/gen/records/store_pb.js";
import type { KeySelection } from "../../../../src/store/client/key-space.js";
import { WHOLE_STORE } from "../../../../src/store/client/key-space.js";
import { operationMessage, type TxnStep } from "../../../../src/store/client/kv.js";
import {
  decodeResult,
  encodeAllowFormat,
  encodeDeleteRange,
  encodeEtcdTxn,
  encodeSet,
  encodeTxn,
} from "../../../../src/store/kv/commands/kv-command.js";
import { formatWith } from "../../../../src/store/kv/kv-formats.js";
import { MAX_DELETED_KEYS } from "../../../../src/store/kv/kv-limits.js";
import { KvStateMachine } from "../../../../src/store/kv/kv-state-machine.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { openMachine } from "../open-machine.js";
import { eventsAt } from "../read-at-once.js";
import {
  allowCommand,
  applyAll,
  applyOne,
  inChunks,
  memoryStore,
  setCommand,
  snapshotBytes,
  textOf,
} from "../support.js";

function deleteRange(
  keys: KeySelection,
  options: { previousEntries?: boolean; limit?: number } = {},
): Uint8Array {
  const range = create(KeyRangeSchema, WHOLE_STORE.range(keys));
  return encodeDeleteRange(create(DeleteRangeRequestSchema, { range, ...options }));
}

function txn(...steps: readonly TxnStep[]): Uint8Array {
  return encodeTxn(create(TxnRequestSchema, { success: steps.map((step) => operationMessage(step)) }));
}

async function fill(machine: KvStateMachine, ...keys: readonly string[]): Promise<void> {
  const first = machine.appliedIndex + 1n;
  await applyAll(
    machine,
    keys.map((key, at) => setCommand(first + BigInt(at), key, key.toUpperCase())),
  );
}

test("deletes flushed and unflushed keys of a prefix in one revision, and counts them", async () => {
  const { machine } = await openMachine();
  await fill(machine, "a/1", "a/2", "b");
  await machine.flush();
  await fill(machine, "a/3", "a0");
  expect(await applyOne(machine, deleteRange({ prefix: "a/" }))).toMatchObject({
    deleted: 3n,
    revision: 6n,
    more: false,
  });
  expect(machine.recordCount).toBe(2n);
  expect(["a/1", "a/3", "a0", "b"].map((key) => textOf(machine, key))).toEqual([
    undefined,
    undefined,
    "A0",
    "B",
  ]);
  expect(eventsAt(machine.history, 6n).map(({ key }) => key)).toEqual(["a/1", "a/2", "a/3"]);
  await machine.flush();
  expect(machine.exists("a/1")).toBe(false);
});

test("a deletion that spans many event loop turns reports progress", async () => {
  const machine = await KvStateMachine.open({ dir: temporaryFolder(), flushBytes: 64 * 1024 });
  onTestFinished(() => machine.close());
  await applyAll(machine, [allowCommand(1n)]);
  await fill(machine, ...Array.from({ length: 1_000 }, (_, at) => `k${at}`));
  const before = machine.applyProgress;
  expect(await applyOne(machine, deleteRange({ prefix: "k" }))).toMatchObject({ deleted: 1_000n });
  expect(machine.applyProgress).toBeGreaterThan(before + 2);
});

test("too many keys for one revision are rejected, but can be deleted with a limit", () => {
  const { records, apply } = memoryStore();
  const record = create(KvRecordSchema, { version: 1n });
  for (let at = 0; at <= MAX_DELETED_KEYS; at += 1) records.set(`k${at}`, record);
  const remove = (limit = 0) => decodeResult(apply(deleteRange({ prefix: "k" }, { limit })));
  expect(remove().overLimit).toContain("with a limit");
  const [first, last] = [remove(1_000_000), remove(1_000_000)];
  expect([first, last].map(({ deleted, more }) => [deleted, more])).toEqual([
    [BigInt(MAX_DELETED_KEYS), true],
    [1n, false],
  ]);
});

function etcdDeleteAll(): Uint8Array {
  const value = { key: Buffer.of(0), rangeEnd: Buffer.of(0), prevKv: true };
  return encodeEtcdTxn(
    create(EtcdTxnSchema, { success: [{ request: { case: "requestDeleteRange", value } }] }),
  );
}

test.each([
  { api: "the native", keys: MAX_DELETED_KEYS + 1, valueBytes: 1, fits: true },
  { api: "etcd's", keys: MAX_DELETED_KEYS + 1, valueBytes: 1, fits: true },
  { api: "the native", keys: 4, valueBytes: 2 ** 20, fits: false },
  { api: "etcd's", keys: 11, valueBytes: 2 ** 20, fits: true },
  { api: "etcd's", keys: 12, valueBytes: 2 ** 20, fits: false },
])(
  "from format 6, only size limits a deletion that returns $keys entries via $api API",
  ({ api, keys, valueBytes, fits }) => {
    const { records, apply } = memoryStore();
    const record = create(KvRecordSchema, { value: Buffer.alloc(valueBytes) });
    for (let at = 0; at < keys; at += 1) records.set(`k${at}`, record);
    const command =
      api === "etcd's" ? etcdDeleteAll() : deleteRange({ prefix: "" }, { previousEntries: true });
    const returnedIn = (format: number): number => {
      apply(encodeAllowFormat(format));
      const { entries, etcdTxn } = decodeResult(apply(command));
      const response = etcdTxn?.responses[0]?.response;
      return response?.case === "responseDeleteRange" ? response.value.prevKvs.length : entries.length;
    };
    expect([returnedIn(formatWith("multiVersion")), records.size]).toEqual([0, keys]);
    expect([returnedIn(6), records.size]).toEqual(fits ? [keys, 0] : [0, keys]);
  },
);

test("a response with deleted entries fits in one 4 MiB message", async () => {
  const { machine } = await openMachine();
  const value = Buffer.alloc(1024 * 1024);
  for (const key of ["a", "b", "c", "d"]) await applyOne(machine, encodeSet(key, value));
  const whole = deleteRange({ prefix: "" }, { previousEntries: true });
  expect((await applyOne(machine, whole)).overLimit).not.toBe("");
  const part = await applyOne(machine, deleteRange({ prefix: "" }, { previousEntries: true, limit: 10 }));
  expect([part.deleted, part.more]).toEqual([3n, true]);
  // Without previous entries, no limit is needed.
  expect(await applyOne(machine, deleteRange({ prefix: "" }))).toMatchObject({ deleted: 1n });
});

test("rejects a transaction that writes a key inside a range that it deletes", async () => {
  const { machine } = await openMachine();
  await fill(machine, "a/1");
  const response = await applyOne(
    machine,
    txn({ kind: "set", key: "a/1", value: "" }, { kind: "deleteRange", keys: { prefix: "a/" } }),
  );
  expect(response.rejected).toBe('success[0]: key "a/1" is written twice');
  expect(machine.revision).toBe(1n);
});

test("the allowed command format survives a restart and a snapshot restore", async () => {
  const dir = temporaryFolder();
  const { machine } = await openMachine({ dir });
  expect(machine.commandFormats.allowed).toBe(1);
  await applyOne(machine, machine.commandFormats.allow(2));
  await applyOne(machine, machine.commandFormats.allow(1));
  expect(machine.commandFormats.allowed).toBe(2);
  const body = await snapshotBytes(machine);
  const { appliedIndex } = machine;
  await machine.close();
  expect((await openMachine({ dir })).machine.commandFormats.allowed).toBe(2);
  const { machine: other } = await openMachine();
  await other.restore(appliedIndex, inChunks(body, body.length));
  expect(other.commandFormats.allowed).toBe(2);
});
