// Generates commands of every kind for property tests of the store. It uses few keys, leases and clients, so that commands
// collide. A new kind of command must be added here, or this file fails to type-check.

import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { TxnRequestSchema as EtcdTxnRequestSchema, RequestOpSchema } from "../../../src/gen/etcd/rpc_pb.js";
import { WriteIdSchema } from "../../../src/gen/raftnode/common_pb.js";
import { CompareSchema, type KeyRangeSchema, TxnOperationSchema } from "../../../src/gen/raftnode/kv_pb.js";
import {
  type AuthCommandSchema,
  type KvCommand,
  KvCommandSchema,
} from "../../../src/gen/records/store_pb.js";

type Kind = NonNullable<KvCommand["command"]["case"]>;
type CommandInit = MessageInitShape<typeof KvCommandSchema>;

/** Added to every revision, to distinguish it from other numbers. */
const REVISION_MARK = 1n << 50n;

const key = fc.constantFrom("a", "a/1", "a/2", "a/ключ", "b", "b/\uffee", "b/\u{1f600}", "c");
const keyBytes = fc.oneof(
  key.map((text) => Buffer.from(text)),
  fc.constantFrom(Buffer.of(0x61, 0x2f, 0xff), Buffer.of(0x62, 0xf0, 0x9f), Buffer.of(0x80)),
);
const value = fc
  .tuple(fc.constantFrom(0, 1, 3, 3, 3, 700, 6_000), fc.nat(255))
  .map(([length, byte]) => Buffer.alloc(length, byte));
const revision = fc.nat(40).map((number) => REVISION_MARK + BigInt(number));
const leaseId = fc.constantFrom(0n, 0n, 1n, 2n, 3n, (1n << 64n) - 5n);
const clientId = fc.nat(3).map((number) => Buffer.alloc(16, number));

const writeId = fc
  .record({
    clientId,
    sequence: fc.integer({ min: 1, max: 12 }),
    finished: fc.nat(3),
    knownRevision: revision,
  })
  .map(({ sequence, finished, ...rest }) => {
    const finishedBelow = BigInt(Math.max(sequence - finished, 0));
    return create(WriteIdSchema, { ...rest, sequence: BigInt(sequence), finishedBelow });
  });

const range: fc.Arbitrary<MessageInitShape<typeof KeyRangeSchema>> = fc.oneof(
  key.map((chosen) => ({ range: { case: "key" as const, value: chosen } })),
  fc
    .constantFrom("", "a", "a/", "b/")
    .map((prefix) => ({ range: { case: "prefix" as const, value: prefix } })),
  fc.tuple(key, key).map(([start, end]) => ({ range: { case: "interval" as const, value: { start, end } } })),
);

const set = fc.record(
  { key, value, leaseId, ifModRevision: revision },
  { requiredKeys: ["key", "value", "leaseId"] },
);
const remove = fc.record({ key, ifModRevision: revision }, { requiredKeys: ["key"] });
const removeRange = fc.record(
  { range, ifUnchangedSince: revision, previousEntries: fc.boolean(), limit: fc.nat(3) },
  { requiredKeys: ["range", "previousEntries", "limit"] },
);

const compare = fc
  .record({
    key,
    relation: fc.nat(3),
    target: fc.oneof(
      fc.nat(3).map((number) => ({ case: "version" as const, value: BigInt(number) })),
      revision.map((number) => ({ case: "createRevision" as const, value: number })),
      revision.map((number) => ({ case: "modRevision" as const, value: number })),
      value.map((bytes) => ({ case: "value" as const, value: bytes })),
      fc.boolean().map((exists) => ({ case: "exists" as const, value: exists })),
    ),
  })
  .map((init) => create(CompareSchema, init));

const operations = fc.array(
  fc
    .oneof(
      fc.record({ key, value, leaseId }).map((operation) => ({ case: "set" as const, value: operation })),
      key.map((chosen) => ({ case: "delete" as const, value: { key: chosen } })),
      key.map((chosen) => ({ case: "get" as const, value: { key: chosen } })),
      fc
        .record({ range, limit: fc.nat(3), keysOnly: fc.boolean() })
        .map((operation) => ({ case: "range" as const, value: operation })),
      fc
        .record({ range, previousEntries: fc.boolean() })
        .map((operation) => ({ case: "deleteRange" as const, value: operation })),
    )
    .map((operation) => create(TxnOperationSchema, { operation })),
  { maxLength: 4 },
);

/** A bound between "a/1" and "a/2" that is longer than any of the keys. */
const tooLong = Buffer.concat([Buffer.from("a/1"), Buffer.alloc(2_000, 0xff)]);
const etcdRange = fc.record({
  key: fc.oneof({ weight: 9, arbitrary: keyBytes }, { weight: 1, arbitrary: fc.constant(tooLong) }),
  rangeEnd: fc.constantFrom(Buffer.alloc(0), Buffer.of(0), Buffer.from("b"), Buffer.from("c"), tooLong),
});
const few = fc.nat(3).map(BigInt);
const etcdCompare = fc
  .record({
    range: etcdRange,
    result: fc.nat(3),
    // Each target is paired with its enum number.
    compared: fc.oneof(
      few.map((number) => [0, { case: "version", value: number }] as const),
      revision.map((number) => [1, { case: "createRevision", value: number }] as const),
      revision.map((number) => [2, { case: "modRevision", value: number }] as const),
      value.map((bytes) => [3, { case: "value", value: bytes }] as const),
      few.map((number) => [4, { case: "lease", value: number }] as const),
    ),
  })
  .map(({ range: span, result, compared: [target, targetUnion] }) => ({
    ...span,
    result,
    target,
    targetUnion,
  }));
const bound = fc.oneof({ weight: 5, arbitrary: fc.constant(0n) }, revision);
const bounds = fc.record({
  minModRevision: bound,
  maxModRevision: bound,
  minCreateRevision: bound,
  maxCreateRevision: bound,
});
const etcdOperation = fc.oneof(
  fc
    .record({
      key: keyBytes,
      value,
      lease: leaseId.map((id) => BigInt.asIntN(64, id)),
      prevKv: fc.boolean(),
    })
    .map((put) => ({ case: "requestPut" as const, value: put })),
  fc
    .record({ key: keyBytes, prevKv: fc.boolean(), ignoreValue: fc.boolean(), ignoreLease: fc.boolean() })
    .map((put) => ({ case: "requestPut" as const, value: put })),
  fc.record({ range: etcdRange, prevKv: fc.boolean() }).map(({ range: span, prevKv }) => ({
    case: "requestDeleteRange" as const,
    value: { ...span, prevKv },
  })),
  fc
    .record({
      range: etcdRange,
      limit: few,
      // The highest value of each is not a known enum value.
      sortTarget: fc.nat(5),
      sortOrder: fc.nat(3),
      keysOnly: fc.boolean(),
      countOnly: fc.constantFrom(false, false, true),
      bounds,
    })
    .map(({ range: span, bounds: within, ...rest }) => ({
      case: "requestRange" as const,
      value: { ...span, ...within, ...rest },
    })),
);
const etcdOperations = fc.array(
  etcdOperation.map((request) => create(RequestOpSchema, { request })),
  { maxLength: 3 },
);
const flatEtcdTxn = fc
  .record({
    compare: fc.array(etcdCompare, { maxLength: 2 }),
    success: etcdOperations,
    failure: etcdOperations,
  })
  .map((init) => create(EtcdTxnRequestSchema, init));
const etcdTxn = fc.tuple(flatEtcdTxn, fc.option(flatEtcdTxn)).map(([outer, inner]) => {
  if (inner === null) return outer;
  const nested = create(RequestOpSchema, { request: { case: "requestTxn", value: inner } });
  return { ...outer, success: [...outer.success, nested] };
});

const name = fc.constantFrom("", "root", "a", "b");
const permission = fc.record({
  key: keyBytes,
  rangeEnd: etcdRange.map(({ rangeEnd }) => rangeEnd),
  permType: fc.nat(2),
});
export const authChange: fc.Arbitrary<NonNullable<MessageInitShape<typeof AuthCommandSchema>["change"]>> =
  fc.oneof(
    fc.constant({ case: "enable", value: {} } as const),
    fc.constant({ case: "disable", value: {} } as const),
    name.map((one) => ({ case: "userAdd", value: { name: one } }) as const),
    name.map((one) => ({ case: "userDelete", value: { name: one } }) as const),
    name.map((one) => ({ case: "userChangePassword", value: { name: one, hashedPassword: one } }) as const),
    fc.tuple(name, name).map(([user, role]) => ({ case: "userGrantRole", value: { user, role } }) as const),
    fc
      .tuple(name, name)
      .map(([user, role]) => ({ case: "userRevokeRole", value: { name: user, role } }) as const),
    name.map((one) => ({ case: "roleAdd", value: { name: one } }) as const),
    name.map((one) => ({ case: "roleDelete", value: { role: one } }) as const),
    fc
      .tuple(name, permission)
      .map(([role, perm]) => ({ case: "roleGrantPermission", value: { name: role, perm } }) as const),
    fc
      .tuple(name, permission)
      .map(([role, perm]) => ({ case: "roleRevokePermission", value: { role, ...perm } }) as const),
    fc.tuple(keyBytes, fc.nat(3)).map(
      ([publicKey, at]) =>
        ({
          case: "addLoginKey",
          value: { publicKey, beginsAtMs: BigInt(at), endsAtMs: BigInt(at + 2) },
        }) as const,
    ),
  );

const kinds: { readonly [K in Kind]: fc.Arbitrary<CommandInit["command"]> } = {
  set: set.map((init) => ({ case: "set", value: init })),
  delete: remove.map((init) => ({ case: "delete", value: init })),
  txn: fc
    .record({ compare: fc.array(compare, { maxLength: 2 }), success: operations, failure: operations })
    .map((init) => ({ case: "txn", value: init })),
  grantLease: fc
    .record({ leaseId, ttlMs: fc.constantFrom(1n, 1_000n, 60_000n) })
    .map((init) => ({ case: "grantLease", value: init })),
  revokeLease: fc
    .record({ leaseId, expiredInTerm: fc.constantFrom(0n, 1n, 2n) })
    .map((init) => ({ case: "revokeLease", value: init })),
  checkpointLeases: fc
    .record({ leaseId, grantedIndex: fc.bigInt(0n, 9n), remainingMs: fc.constantFrom(0n, 500n) })
    .map((init) => ({ case: "checkpointLeases", value: { term: 1n, checkpoints: [init] } })),
  deleteRange: removeRange.map((init) => ({ case: "deleteRange", value: init })),
  allowFormat: fc.constantFrom(1, 2, 3, 4).map((format) => ({ case: "allowFormat", value: format })),
  etcdTxn: etcdTxn.map((init) => ({ case: "etcdTxn", value: init })),
  compact: revision.map((number) => ({ case: "compact", value: number })),
  markTimeMs: revision.map((number) => ({ case: "markTimeMs", value: number })),
  auth: authChange.map((change) => ({ case: "auth", value: { change } })),
  member: fc
    .record({
      id: fc.bigInt(1n, 3n),
      change: fc.constantFrom(
        { case: "publish", value: { name: "n", clientAddress: "h:1" } } as const,
        { case: "promote", value: true } as const,
        { case: "spaceShort", value: true } as const,
        { case: "forget", value: true } as const,
      ),
    })
    .map((init) => ({ case: "member", value: init })),
};

const plainSet = fc.record({ key, value, leaseId }).map((init) => ({ case: "set" as const, value: init }));

/** Encode these commands with `encodeRandom`. */
export const randomCommand: fc.Arbitrary<CommandInit> = fc
  .record({
    // Most commands should change something, so they have no condition and are not duplicates.
    command: fc.oneof(plainSet, plainSet, plainSet, kinds.grantLease, ...Object.values(kinds)),
    writeId: fc.oneof({ weight: 2, arbitrary: fc.constant(undefined) }, { weight: 1, arbitrary: writeId }),
  })
  .map(({ command, writeId: id }) => ({
    ...(command && { command }),
    ...(id && { writeId: id }),
  }));

/** @param revisionOf maps the command's revisions to those of this store */
export function encodeRandom(command: CommandInit, revisionOf = (known: bigint) => known): Uint8Array {
  const named = withNumbers(command, (number) =>
    number >= REVISION_MARK && number < 2n * REVISION_MARK ? revisionOf(number - REVISION_MARK) : number,
  );
  return toBinary(KvCommandSchema, create(KvCommandSchema, named));
}

/** Returns a deep copy with `change` applied to every bigint. */
export function withNumbers<T>(part: T, change: (number: bigint) => bigint): T;
export function withNumbers(part: unknown, change: (number: bigint) => bigint): unknown {
  if (typeof part === "bigint") return change(part);
  if (Array.isArray(part)) return part.map((one) => withNumbers(one, change));
  if (typeof part !== "object" || part === null || part instanceof Uint8Array) return part;
  return Object.fromEntries(Object.entries(part).map(([name, one]) => [name, withNumbers(one, change)]));
}
