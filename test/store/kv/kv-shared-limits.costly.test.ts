// Limits that each member enforces when it applies a command. All versions must agree on them, or their states would diverge, so
// the numbers are written out here instead of imported. Changing a limit requires a new command format (see kv-formats.ts).

import { create } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { TxnRequestSchema as EtcdTxnRequestSchema } from "../../../src/gen/etcd/rpc_pb.js";
import { WriteIdSchema } from "../../../src/gen/raftnode/common_pb.js";
import { DeleteRangeRequestSchema, TxnRequestSchema } from "../../../src/gen/raftnode/kv_pb.js";
import { AuthCommandSchema, KvRecordSchema } from "../../../src/gen/records/store_pb.js";
import {
  decodeResult,
  encodeDeleteRange,
  encodeEtcdTxn,
  encodeTxn,
} from "../../../src/store/kv/commands/kv-command.js";
import { compareModRevision } from "../../../src/store/kv/commands/kv-restores.js";
import { KvAuth } from "../../../src/store/kv/metadata/auth.js";
import { KvSessions } from "../../../src/store/kv/metadata/kv-sessions.js";
import { memoryStore } from "./support.js";

/** All values are slices of this buffer. */
const LARGE = Buffer.alloc(8 * 1024 * 1024);

/** Applies a command to a store with keys k0, k1 and so on, whose values have the given sizes. */
function applyTo(valueBytes: readonly number[], data: Uint8Array) {
  const { records, apply } = memoryStore();
  for (const [at, length] of valueBytes.entries()) {
    records.set(`k${at}`, create(KvRecordSchema, { value: LARGE.subarray(0, length), version: 1n }));
  }
  return decodeResult(apply(data));
}

const ALL = { range: { case: "prefix", value: "" } } as const;
const deletion = (previousEntries = false) =>
  encodeDeleteRange(create(DeleteRangeRequestSchema, { range: ALL, previousEntries }));
const reading = encodeTxn(
  create(TxnRequestSchema, { success: [{ operation: { case: "range", value: { range: ALL } } }] }),
);
const etcdReading = encodeEtcdTxn(
  create(EtcdTxnRequestSchema, {
    success: [{ request: { case: "requestRange", value: { key: Buffer.from("k0") } } }],
  }),
);
/** Splits a size into as few values as possible. */
const inParts = (bytes: number) =>
  Array.from({ length: Math.ceil(bytes / LARGE.length) }, (_, at) =>
    Math.min(LARGE.length, bytes - at * LARGE.length),
  );

const writeId = (client: number, sequence = 1n) => {
  const clientId = Buffer.alloc(16);
  clientId.writeUInt32BE(client);
  return create(WriteIdSchema, { clientId, sequence, finishedBelow: 1n });
};

/**
 * Returns whether the first client's write is still known after `clients` clients have written, each with a result of
 * `resultBytes`.
 */
function isFirstKnown(clients: number, resultBytes: number): boolean {
  const sessions = new KvSessions();
  const result = LARGE.subarray(0, resultBytes);
  for (let client = 0; client < clients; client += 1) {
    sessions.record(writeId(client), BigInt(client + 1), 1n, result);
  }
  return sessions.admit(writeId(0)).kind === "known";
}

function isFirstOfClientKnown(writes: number): boolean {
  const sessions = new KvSessions();
  for (let write = 1n; write <= BigInt(writes); write += 1n) {
    sessions.record(writeId(0, write), write, 1n, new Uint8Array());
  }
  return sessions.admit(writeId(0)).kind === "known";
}

function isKnownAfter(entries: number): boolean {
  const sessions = new KvSessions();
  sessions.record(writeId(0), 5n, 1n, new Uint8Array());
  sessions.expire(5n + BigInt(entries));
  return sessions.count === 1;
}

function isResultKept(bytes: number): boolean {
  const sessions = new KvSessions();
  sessions.record(writeId(0), 1n, 1n, LARGE.subarray(0, bytes));
  const admission = sessions.admit(writeId(0));
  return admission.kind === "known" && admission.result.length === bytes;
}

function usersOf(name: string) {
  const auth = new KvAuth();
  auth.apply(create(AuthCommandSchema, { change: { case: "roleAdd", value: { name } } }));
  return auth;
}

/** @param bytes the encoded size of all users and roles */
function mayHaveUsersOf(bytes: number): boolean {
  const permission = (keyBytes: number) => {
    const auth = usersOf("r");
    const value = { name: "r", perm: { key: LARGE.subarray(0, keyBytes) } };
    const problem = auth.apply(create(AuthCommandSchema, { change: { case: "roleGrantPermission", value } }));
    return { problem, bytes: auth.encoded.length };
  };
  const beside = permission(200_000).bytes - 200_000;
  return permission(bytes - beside).problem === undefined;
}

function keysOfLoginsAfter(added: number): number {
  const auth = new KvAuth();
  for (let key = 0; key < added; key += 1) {
    const value = { publicKey: Buffer.of(key), endsAtMs: 1n };
    auth.apply(create(AuthCommandSchema, { change: { case: "addLoginKey", value } }));
  }
  return auth.state.loginKeys.length;
}

const FIRST_AFTER_RESTORE = 3_000_000_000n;

/** For each limit: a predicate on a size, and the largest size that satisfies it. */
const DECISIONS: Readonly<Record<string, readonly [isSo: (size: number) => boolean, last: number]>> = {
  "keys deleted in one revision": [
    (count) => applyTo(Array<number>(count).fill(0), deletion()).overLimit === "",
    10_000,
  ],
  "bytes deleted in one revision": [
    (bytes) => applyTo(inParts(bytes), deletion()).overLimit === "",
    67_108_864,
  ],
  "size of a value that a deletion returns": [
    (bytes) => applyTo([bytes], deletion(true)).overLimit === "",
    3_669_966,
  ],
  "size of an entry after which a transaction's range continues": [
    (bytes) => {
      const [result] = applyTo([bytes, 0], reading).txn?.results ?? [];
      return result?.result.case === "range" && result.result.value.entries.length === 2;
    },
    4_194_301,
  ],
  "bytes read by an etcd transaction": [(bytes) => applyTo([bytes], etcdReading).rejected === "", 4_194_302],
  "client sessions": [(clients) => isFirstKnown(clients, 0), 10_000],
  "client sessions with large results": [(clients) => isFirstKnown(clients, 16_384), 1_974],
  "results kept per session": [isFirstOfClientKnown, 1_024],
  "session lifetime in log entries": [isKnownAfter, 10_000_000],
  "size of a kept result": [isResultKept, 16_384],
  "length of a role name": [(bytes) => usersOf("r".repeat(bytes)).state.roles.length === 1, 128],
  "total size of users and roles": [mayHaveUsersOf, 262_144],
  "login signing keys": [(count) => keysOfLoginsAfter(count) === count, 32],
  "revisions skipped after a restore": [
    (back) => compareModRevision(5n, FIRST_AFTER_RESTORE - BigInt(back), [FIRST_AFTER_RESTORE]) === 1,
    999_999_999,
  ],
};

test.each(Object.entries(DECISIONS))("the limit is the same in every version: %s", (_, [isSo, last]) => {
  expect({ atLine: isSo(last), beyond: isSo(last + 1) }).toEqual({ atLine: true, beyond: false });
});
