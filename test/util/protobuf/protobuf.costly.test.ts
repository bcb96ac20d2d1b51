// The compiled codecs must agree with protobuf-es on every message type of the project, for valid and for corrupt input.

import {
  create,
  type DescField,
  type DescMessage,
  fromBinary,
  type MessageInitShape,
  ScalarType,
  toBinary,
} from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, test, vi } from "vitest";
import { EntrySchema, HardStateSchema, MessageSchema } from "../../../src/gen/eraftpb_pb.js";
import { PutRequestSchema, TxnRequestSchema } from "../../../src/gen/etcd/rpc_pb.js";
import { ExchangedAnswerSchema, ExchangeResponseSchema } from "../../../src/gen/raftnode/calls_pb.js";
import { KeyValueSchema } from "../../../src/gen/raftnode/kv_pb.js";
import { BatchInventorySchema } from "../../../src/gen/records/raft_pb.js";
import { KvCommandSchema, KvResultSchema } from "../../../src/gen/records/store_pb.js";
import {
  SendRaftMessageRequestSchema,
  StreamRaftMessagesRequestSchema,
  StreamRaftMessagesResponseSchema,
} from "../../../src/gen/service_pb.js";
import { decodeMessage, encodeMessage } from "../../../src/util/protobuf/codec.js";
import { isCompilable } from "../../../src/util/protobuf/codec-source.js";
import { propertyRuns } from "../../support/property.js";

type Init = MessageInitShape<DescMessage>;

const EDGES = [0n, 7n, 14n, 28n, 31n, 32n, 49n, 53n, 56n, 63n, 64n].flatMap((bits) => [
  (1n << bits) - 1n,
  1n << bits,
]);
const wide = fc.oneof(fc.constantFrom(...EDGES), fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }));
const SCALARS: Partial<Record<ScalarType, fc.Arbitrary<unknown>>> = {
  [ScalarType.UINT32]: wide.map((value) => Number(BigInt.asUintN(32, value))),
  [ScalarType.FIXED32]: wide.map((value) => Number(BigInt.asUintN(32, value))),
  [ScalarType.UINT64]: wide.map((value) => BigInt.asUintN(64, value)),
  [ScalarType.INT64]: wide.map((value) => BigInt.asIntN(64, value)),
  [ScalarType.BOOL]: fc.boolean(),
  [ScalarType.BYTES]: fc.nat(200).map((length) => new Uint8Array(length).fill(length)),
  [ScalarType.STRING]: fc.constantFrom("", "a", "grüße/€/𝄞", "\ufeffa", "\ud800 alone", "k".repeat(128)),
};

function valueOfField(field: DescField, depth: number): fc.Arbitrary<unknown> {
  if (field.fieldKind === "map" || (field.message !== undefined && depth === 0))
    return fc.constant(undefined);
  const one = field.message
    ? messageOfType(field.message, depth - 1)
    : ((field.scalar && SCALARS[field.scalar]) ?? fc.integer({ min: field.enum ? -1 : 0, max: 200 }));
  return fc.option(field.fieldKind === "list" ? fc.array(one, { maxLength: 2 }) : one, {
    nil: undefined,
    freq: 3,
  });
}

function messageOfType(schema: DescMessage, depth: number): fc.Arbitrary<Init> {
  const caseOf = (field: DescField): fc.Arbitrary<unknown> =>
    valueOfField(field, depth).map((value) =>
      value === undefined ? undefined : { case: field.localName, value },
    );
  const members = schema.members.map((member) => [
    member.localName,
    member.kind === "oneof" ? fc.oneof(...member.fields.map(caseOf)) : valueOfField(member, depth),
  ]);
  return fc.record(Object.fromEntries(members));
}

function outcomeOf(run: () => unknown): unknown {
  try {
    return run();
  } catch (error) {
    return String(error);
  }
}

const schemas = [TxnRequestSchema, KvCommandSchema, KeyValueSchema, BatchInventorySchema].flatMap(
  ({ file }) => file.messages,
);
const frequent = fc.constantFrom<DescMessage>(
  TxnRequestSchema,
  KvCommandSchema,
  KvResultSchema,
  BatchInventorySchema,
);
const messages = fc
  .oneof(frequent, fc.constantFrom(...schemas))
  .chain((schema) => messageOfType(schema, 3).map((init) => ({ schema, init })));

test("encodes and decodes like protobuf-es, including corrupt input", async () => {
  const changes = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 2 });
  await fc.assert(
    fc.property(messages, changes, fc.nat(), ({ schema, init }, changed, cut) => {
      const bytes = toBinary(schema, create(schema, init));
      expect(Buffer.compare(encodeMessage(schema, init), bytes)).toBe(0);
      const corrupt = bytes.slice();
      for (const [at, byte] of changed) corrupt[at % corrupt.length] = byte;
      for (const input of [
        bytes,
        corrupt,
        bytes.slice(0, cut % bytes.length),
        Uint8Array.of(...bytes, ...bytes),
      ]) {
        expect(outcomeOf(() => decodeMessage(schema, input))).toStrictEqual(
          outcomeOf(() => fromBinary(schema, input)),
        );
      }
    }),
    propertyRuns(300),
  );
});

test("unknown fields are kept", () => {
  const bytes = Uint8Array.of((1 << 3) | 2, 1, 97, 15 << 3, 1);
  expect(encodeMessage(PutRequestSchema, decodeMessage(PutRequestSchema, bytes))).toEqual(bytes);
});

test("a value that does not fit its field is rejected", () => {
  expect(() => encodeMessage(PutRequestSchema, { lease: 2n ** 63n })).toThrow("cannot encode field");
  expect(() => encodeMessage(KeyValueSchema, { version: -1n })).toThrow("cannot encode field");
});

test("a message that is nested too deeply is rejected", () => {
  let txn: MessageInitShape<typeof TxnRequestSchema> = {};
  for (let depth = 0; depth < 60; depth += 1)
    txn = { success: [{ request: { case: "requestTxn", value: txn } }] };
  expect(() => decodeMessage(TxnRequestSchema, encodeMessage(TxnRequestSchema, txn))).toThrow(
    "recursion depth",
  );
});

test("a process that forbids code generation falls back to protobuf-es", () => {
  const uncompiled = { ...PutRequestSchema };
  const forbidden = vi.fn(function forbid() {
    throw new EvalError("Code generation from strings disallowed for this context");
  });
  vi.stubGlobal("Function", forbidden);
  const decoded = outcomeOf(() => decodeMessage(uncompiled, encodeMessage(uncompiled, { lease: 5n })));
  vi.unstubAllGlobals();
  expect(forbidden).toHaveBeenCalled();
  expect(decoded).toEqual(create(PutRequestSchema, { lease: 5n }));
});

test("a string keeps its byte order mark", () => {
  const key = "\ufeffconfig";
  expect(decodeMessage(KeyValueSchema, encodeMessage(KeyValueSchema, { key })).key).toBe(key);
});

// One field of an unsupported type would silently make each write encode its message by reflection.
test.each([
  MessageSchema,
  EntrySchema,
  HardStateSchema,
  BatchInventorySchema,
  ...BatchInventorySchema.fields.flatMap(({ message }) => message ?? []),
  SendRaftMessageRequestSchema,
  StreamRaftMessagesRequestSchema,
  StreamRaftMessagesResponseSchema,
  ExchangedAnswerSchema,
  ExchangeResponseSchema,
  KvCommandSchema,
  KvResultSchema,
])("$typeName, which is on the path of a write, compiles", (schema) => {
  expect(isCompilable(schema)).toBe(true);
});
