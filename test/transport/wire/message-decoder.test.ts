// The hand-written decoder must agree with protobuf-es, even on damaged bytes, and must handle the messages that nodes write
// without falling back.

import { create, equals, fromBinary, toBinary, toJson } from "@bufbuild/protobuf";
import fc from "fast-check";
import { expect, it } from "vitest";
import { EntrySchema, type Message, MessageSchema, MessageType } from "../../../src/gen/eraftpb_pb.js";
import { encodeMessages } from "../../../src/transport/wire/envelope.js";
import { readPlainMessage } from "../../../src/transport/wire/message-decoder.js";
import { propertyRuns } from "../../support/property.js";
import { append, heartbeat } from "../support/doubles.js";

const number = fc.oneof(
  fc.constantFrom(0n, 1n, 127n, 128n, 2n ** 32n, 2n ** 53n - 1n, 2n ** 53n, 2n ** 64n - 1n),
  fc.bigInt({ min: 0n, max: 2n ** 53n }),
);
const bytes = fc.oneof(fc.uint8Array({ maxLength: 100 }), fc.constant(new Uint8Array(9_000).fill(7)));
const entry = fc
  .record({ entryType: fc.nat(3), term: number, index: number, data: bytes, context: bytes })
  .map((fields) => create(EntrySchema, fields));
const message = fc
  .record(
    {
      msgType: fc.nat(20),
      to: number,
      from: number,
      term: number,
      logTerm: number,
      index: number,
      entries: fc.array(entry, { maxLength: 8 }),
      commit: number,
      reject: fc.boolean(),
      rejectHint: number,
      context: bytes,
      requestSnapshot: number,
      deprecatedPriority: fc.constantFrom(0n, 0n, 1n),
      commitTerm: number,
      priority: fc.constantFrom(0n, 1n, -1n),
    },
    { requiredKeys: ["msgType"] },
  )
  .map((fields) => create(MessageSchema, fields));

function readByReflection(encoded: Uint8Array): Message | undefined {
  try {
    return fromBinary(MessageSchema, encoded, { readUnknownFields: false });
  } catch {
    return undefined;
  }
}

function expectSameReading(encoded: Uint8Array): void {
  const plain = readPlainMessage(encoded);
  if (plain === undefined) return;
  const expected = readByReflection(encoded);
  expect(expected, "protobuf-es refuses it").toBeDefined();
  if (expected !== undefined) expect(equals(MessageSchema, plain, expected)).toBe(true);
}

it("decodes any message like protobuf-es, or falls back to it", () => {
  fc.assert(
    fc.property(message, (any) => expectSameReading(toBinary(MessageSchema, any))),
    propertyRuns(500),
  );
});

it("decodes damaged messages like protobuf-es, or falls back to it", () => {
  const damage = fc.array(fc.tuple(fc.nat(), fc.nat(255), fc.constantFrom("change", "insert", "cut")), {
    minLength: 1,
    maxLength: 4,
  });
  fc.assert(
    fc.property(message, damage, (any, steps) => {
      let encoded = [...toBinary(MessageSchema, any).subarray(0, 400)];
      for (const [where, byte, how] of steps) {
        const at = where % (encoded.length + 1);
        if (how === "cut") encoded = encoded.slice(0, at);
        else encoded.splice(at, how === "change" ? 1 : 0, byte);
      }
      expectSameReading(Uint8Array.from(encoded));
    }),
    propertyRuns(2_000),
  );
});

it.each([
  ["an append", append(1n, 2n, 5n, 300, 40)],
  ["an append of a large entry", append(1n, 2n, 5n, 100_000, 2)],
  ["a heartbeat", heartbeat(1n, 2n)],
  [
    "a response",
    create(MessageSchema, { msgType: MessageType.MsgAppendResponse, reject: true, rejectHint: 9n }),
  ],
])("decodes %s without falling back or referencing the input", (_, any) => {
  const encoded = Uint8Array.from(encodeMessages([any])[0] ?? []);
  const plain = readPlainMessage(encoded);
  encoded.fill(0xff);
  expect(plain !== undefined && equals(MessageSchema, plain, any)).toBe(true);
  expect(plain?.entries.every((each) => Object.isFrozen(each))).toBe(true);
});

it("decodes every field that nodes write without falling back", () => {
  const entries = [1, 2, 3].map((nth) => ({
    entryType: nth - 1,
    term: 2n ** 40n,
    index: BigInt(nth),
    data: new Uint8Array(3_000).fill(nth),
    context: Uint8Array.of(nth + 10),
  }));
  const all = create(MessageSchema, {
    msgType: MessageType.MsgAppend,
    to: 2n,
    from: 3n,
    term: 4n,
    logTerm: 5n,
    index: 6n,
    entries,
    commit: 8n,
    reject: true,
    rejectHint: 11n,
    context: Uint8Array.of(12),
    requestSnapshot: 13n,
    commitTerm: 15n,
    priority: 16n,
  });
  const encoded = Buffer.from(toBinary(MessageSchema, all));
  const plain = readPlainMessage(encoded);
  encoded.fill(0xff);
  expect(toJson(MessageSchema, plain ?? create(MessageSchema))).toEqual(toJson(MessageSchema, all));
});

it.each([
  ["a field twice", "08031002 1003"],
  ["fields out of order", "1002 0803"],
  ["a boolean other than 0 or 1", "0803 5002"],
  ["an explicit false", "0803 5000"],
  ["a type beyond 31 bits", "08 8080808008"],
  ["an entry of a type beyond 31 bits", "0803 3a06 08 8080808008"],
  ["an entry with an obsolete field", "0803 3a02 2801"],
  ["an entry with an unknown field that looks like known ones", "0803 3a04 0a02 1807"],
  ["an entry whose data overruns it", "0803 3a03 220307 4001"],
  ["an entry that overruns the message", "0803 3a05 1001"],
  ["a snapshot", "0807 4a00"],
])("decodes %s like protobuf-es, or falls back to it", (_, hex) => {
  expectSameReading(Buffer.from(hex.replaceAll(" ", ""), "hex"));
});

it("small entries share one copied buffer, which is cheaper than one each", () => {
  const [encoded = new Uint8Array()] = encodeMessages([append(1n, 2n, 5n, 100, 50)]);
  expect(new Set(readPlainMessage(encoded)?.entries.map(({ data }) => data.buffer)).size).toBe(1);
});
