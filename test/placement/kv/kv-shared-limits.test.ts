// Limits that each member enforces when it applies a command. All versions must agree on them, or their states would diverge, so
// the numbers are written out here instead of imported. Changing a limit requires a new command format (see kv-command.ts).

import { create } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { TxnRequestSchema as EtcdTxnRequestSchema } from "../../../src/gen/etcd/rpc_pb.js";
import { AuthCommandSchema, KvRecordSchema } from "../../../src/gen/records_pb.js";
import { DeleteRangeRequestSchema, TxnRequestSchema, WriteIdSchema } from "../../../src/gen/service_pb.js";
import {
  decodeResult,
  encodeDeleteRange,
  encodeEtcdTxn,
  encodeTxn,
} from "../../../src/placement/kv/commands/kv-command.js";
import { compareModRevision } from "../../../src/placement/kv/commands/kv-restores.js";
import { KvSessions } from "../../../src/placement/kv/kv-sessions.js";
import { KvAuth } from "../../../src/placement/users/auth.js";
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
 * `answerBytes`.
 */
function isFirstKnown(clients: number, answerBytes: number): boolean {
  const sessions = new KvSessions();
  const answer = LARGE.subarray(0, answerBytes);
  for (let client = 0; client < clients; client += 1) {
    sessions.record(writeId(client), BigInt(client + 1), 1n, answer);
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

function isAnswerKept(bytes: number): boolean {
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
  "keys that one revision loses": [
    (count) => applyTo(Array<number>(count).fill(0), deletion()).overLimit === "",
    10_000,
  ],
  "bytes that one revision loses": [
    (bytes) => applyTo(inParts(bytes), deletion()).overLimit === "",
    67_108_864,
  ],
  "bytes of a value that is told when it is lost": [
    (bytes) => applyTo([bytes], deletion(true)).overLimit === "",
    3_669_966,
  ],
  "bytes of an entry behind which a transaction still reads another one": [
    (bytes) => {
      const [answer] = applyTo([bytes, 0], reading).txn?.results ?? [];
      return answer?.result.case === "range" && answer.result.value.entries.length === 2;
    },
    4_194_301,
  ],
  "bytes that a transaction of etcd's reads": [
    (bytes) => applyTo([bytes], etcdReading).rejected === "",
    4_194_302,
  ],
  "clients that are remembered": [(clients) => isFirstKnown(clients, 0), 10_000],
  "clients with long answers that are remembered": [(clients) => isFirstKnown(clients, 16_384), 1_974],
  "writes of a client that are remembered": [isFirstOfClientKnown, 1_024],
  "entries for which a client is remembered": [isKnownAfter, 10_000_000],
  "bytes of an answer that is kept": [isAnswerKept, 16_384],
  "bytes of a role's name": [(bytes) => usersOf("r".repeat(bytes)).state.roles.length === 1, 128],
  "bytes of all users and roles": [mayHaveUsersOf, 262_144],
  "keys of logins": [(count) => keysOfLoginsAfter(count) === count, 32],
  "revisions that are left out after a restore": [
    (back) => compareModRevision(5n, FIRST_AFTER_RESTORE - BigInt(back), [FIRST_AFTER_RESTORE]) === 1,
    999_999_999,
  ],
};

test.each(Object.entries(DECISIONS))("the limit is the same in every version: %s", (_, [isSo, last]) => {
  expect({ atLine: isSo(last), beyond: isSo(last + 1) }).toEqual({ atLine: true, beyond: false });
});
