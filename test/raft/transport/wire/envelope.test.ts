// Encoding must match protobuf-es byte for byte on generated messages. Decoding must reject every kind of message that may not
// reach the core, and arbitrary bytes.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { describe, expect, it } from "vitest";
import {
  ConfStateSchema,
  EntrySchema,
  EntryType,
  type Message,
  MessageSchema,
  MessageType,
  SnapshotMetadataSchema,
  SnapshotSchema,
} from "../../../../src/gen/eraftpb_pb.js";
import { SendRaftMessageRequestSchema } from "../../../../src/gen/service_pb.js";
import {
  decodeMessage,
  EnvelopeError,
  type EnvelopeErrorCode,
  encodeEnvelope,
  encodeMessages,
  envelopeBytesBound,
  type MessageExpectation,
} from "../../../../src/raft/transport/wire/envelope.js";
import { messageBytesBound } from "../../../../src/raft/transport/wire/message-size.js";
import { propertyRuns } from "../../../support/property.js";
import { STAMP, TAG, withContext } from "../../../support/stamped-key.js";
import { append, heartbeat } from "../support/doubles.js";

const uint64 = fc.oneof(
  fc.constantFrom(0n, 1n, 127n, 128n, 2n ** 32n - 1n, 2n ** 32n, 2n ** 53n - 1n, 2n ** 53n, 2n ** 64n - 1n),
  fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }),
);
const int64 = fc.oneof(
  fc.constantFrom(0n, 1n, -1n, -(2n ** 63n), 2n ** 63n - 1n),
  fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n }),
);
const bytes = fc.oneof(fc.uint8Array({ maxLength: 300 }), fc.constant(new Uint8Array(20_000).fill(9)));
const entry = fc
  .record({
    entryType: fc.constantFrom(EntryType.EntryNormal, EntryType.EntryConfChange, EntryType.EntryConfChangeV2),
    term: uint64,
    index: uint64,
    data: bytes,
    context: bytes,
    syncLog: fc.boolean(),
  })
  .map((fields) => create(EntrySchema, fields));
const confState = fc
  .record({
    voters: fc.array(uint64),
    learners: fc.array(uint64),
    votersOutgoing: fc.array(uint64),
    learnersNext: fc.array(uint64),
    autoLeave: fc.boolean(),
  })
  .map((fields) => create(ConfStateSchema, fields));
const metadata = fc
  .record({ confState, index: uint64, term: uint64 }, { requiredKeys: ["index", "term"] })
  .map((fields) => create(SnapshotMetadataSchema, fields));
const snapshot = fc
  .record({ data: bytes, metadata }, { requiredKeys: ["data"] })
  .map((fields) => create(SnapshotSchema, fields));
const anyMessage: fc.Arbitrary<Message> = fc
  .record(
    {
      msgType: fc.integer({ min: 0, max: 18 }),
      to: uint64,
      from: uint64,
      term: uint64,
      logTerm: uint64,
      index: uint64,
      entries: fc.array(entry, { maxLength: 5 }),
      commit: uint64,
      snapshot,
      requestSnapshot: uint64,
      reject: fc.boolean(),
      rejectHint: uint64,
      context: bytes,
      deprecatedPriority: uint64,
      commitTerm: uint64,
      priority: int64,
    },
    {
      requiredKeys: ["msgType", "to", "from", "term", "entries"],
    },
  )
  .map((fields) => create(MessageSchema, fields));

describe("encoding", () => {
  it("matches protobuf-es and stays within the size bound", async () => {
    await fc.assert(
      fc.property(fc.array(anyMessage, { minLength: 1, maxLength: 3 }), (messages) => {
        const encoded = encodeMessages(messages);
        expect(encoded).toHaveLength(messages.length);
        for (const [nth, message] of messages.entries()) {
          const expected = toBinary(MessageSchema, message);
          expect(Buffer.compare(encoded[nth] ?? new Uint8Array(0), expected)).toBe(0);
          expect(messageBytesBound(message)).toBeGreaterThanOrEqual(expected.length);
        }
      }),
      propertyRuns(200),
    );
  });

  it.each([
    ["a key", [TAG], true],
    ["a time", [STAMP], true],
    ["a key and a time", [TAG, STAMP], false],
  ])("keeps an entry from version 0.15.0 only if that would miss its key: %s", (_what, parts, isKnown) => {
    const plain = append(1n, 2n, 7n);
    const message = { ...plain, entries: withContext(plain.entries, ...parts) };
    const part = { group: { id: 0n }, messages: [message], bytes: messageBytesBound(message) };
    const body = encodeEnvelope([part], Buffer.alloc(envelopeBytesBound([part])));
    const [bytes = new Uint8Array()] = fromBinary(SendRaftMessageRequestSchema, body).message;
    expect(fromBinary(MessageSchema, bytes).msgType in MessageType).toBe(isKnown);
    expect(toBinary(MessageSchema, decodeMessage(bytes, { self: 2n }))).toEqual(
      toBinary(MessageSchema, message),
    );
  });

  it("writes messages of several groups as protobuf-es does", async () => {
    const part = fc.record({
      id: fc.bigInt({ min: 1n, max: 2n ** 64n - 1n }),
      messages: fc.array(anyMessage, { minLength: 1, maxLength: 3 }),
    });
    await fc.assert(
      fc.property(fc.array(anyMessage, { maxLength: 5 }), fc.array(part, { maxLength: 4 }), (own, others) => {
        const encode = (messages: readonly Message[]) =>
          messages.map((message) => toBinary(MessageSchema, message));
        const groups = others.map(({ id, messages }) => ({ groupId: id, message: encode(messages) }));
        const request = create(SendRaftMessageRequestSchema, { message: encode(own), groups });
        const parts = [
          { group: { id: 0n }, messages: own },
          ...others.map(({ id, messages }) => ({ group: { id }, messages })),
        ].map((each) => ({
          ...each,
          bytes: each.messages.reduce((sum, message) => sum + messageBytesBound(message), 0),
        }));
        const memory = Buffer.alloc(envelopeBytesBound(parts));
        const envelope = toBinary(SendRaftMessageRequestSchema, request);
        expect(Buffer.from(encodeEnvelope(parts, memory)).toString("hex")).toBe(
          Buffer.from(envelope).toString("hex"),
        );
      }),
      propertyRuns(100),
    );
  });

  it("writes the groups before and after group 0", () => {
    const parts = [7n, 0n, 8n].map((id) => ({ group: { id }, messages: [heartbeat(1n, 2n)], bytes: 0 }));
    const request = fromBinary(SendRaftMessageRequestSchema, encodeEnvelope(parts, Buffer.alloc(1_000)));
    expect([request.message.length, request.groups.map(({ groupId }) => groupId)]).toEqual([1, [7n, 8n]]);
  });
});

interface Refusal {
  readonly title: string;
  readonly code: EnvelopeErrorCode;
  readonly bytes: Uint8Array;
  readonly problem: RegExp;
  readonly expect?: Partial<MessageExpectation>;
}

function encoded(fields: Partial<Omit<Message, "$typeName">>): Uint8Array {
  return toBinary(
    MessageSchema,
    create(MessageSchema, { msgType: MessageType.MsgHeartbeat, from: 1n, to: 2n, term: 3n, ...fields }),
  );
}

function entryAt(index: bigint, term: bigint, entryType = EntryType.EntryNormal) {
  return create(EntrySchema, { index, term, entryType });
}

function appendOf(...entries: ReturnType<typeof entryAt>[]): Uint8Array {
  return encoded({ msgType: MessageType.MsgAppend, index: 5n, logTerm: 2n, entries });
}

const metadataOf = (index: bigint, term: bigint) =>
  create(SnapshotMetadataSchema, { index, term, confState: create(ConfStateSchema, { voters: [1n] }) });

const REFUSALS: readonly Refusal[] = [
  {
    title: "a truncated message",
    code: "malformed",
    bytes: encoded({}).subarray(0, 3),
    problem: /not a valid eraftpb\.Message/,
  },
  {
    title: "text",
    code: "malformed",
    bytes: Buffer.from("hello, raft"),
    problem: /not a valid eraftpb\.Message/,
  },
  {
    title: "nothing at all, which decodes to MsgHup",
    code: "localType",
    bytes: new Uint8Array(0),
    problem: /empty message/,
  },
  ...[
    MessageType.MsgHup,
    MessageType.MsgBeat,
    MessageType.MsgUnreachable,
    MessageType.MsgSnapStatus,
    MessageType.MsgCheckQuorum,
  ].map((msgType) => ({
    title: `the local ${MessageType[msgType]}`,
    code: "localType" as const,
    bytes: encoded({ msgType }),
    problem: /is never sent/,
  })),
  {
    title: "an unknown message type",
    code: "unknownEnum",
    bytes: encoded({ msgType: 19 as MessageType }),
    problem: /message type 19/,
  },
  {
    title: "an unknown entry type",
    code: "unknownEnum",
    bytes: appendOf(entryAt(6n, 3n, 7 as EntryType)),
    problem: /entry type 7 at index 6/,
  },
  {
    title: "another recipient",
    code: "wrongRecipient",
    bytes: encoded({ to: 9n }),
    problem: /addressed to node 9/,
  },
  { title: "no sender", code: "wrongSender", bytes: encoded({ from: 0n }), problem: /has no sender/ },
  {
    title: "this node as the sender",
    code: "wrongSender",
    bytes: encoded({ from: 2n }),
    problem: /two nodes run with one id/,
  },
  {
    title: "another sender than the envelope's",
    code: "wrongSender",
    bytes: encoded({ from: 3n }),
    problem: /node 1 sent it/,
    expect: { sender: 1n },
  },
  ...[
    MessageType.MsgAppend,
    MessageType.MsgAppendResponse,
    MessageType.MsgRequestVote,
    MessageType.MsgRequestVoteResponse,
    MessageType.MsgSnapshot,
    MessageType.MsgHeartbeat,
    MessageType.MsgHeartbeatResponse,
    MessageType.MsgTransferLeader,
    MessageType.MsgTimeoutNow,
    MessageType.MsgReadIndexResp,
    MessageType.MsgRequestPreVote,
    MessageType.MsgRequestPreVoteResponse,
  ].map((msgType) => ({
    title: `${MessageType[msgType]} without a term`,
    code: "termMissing" as const,
    bytes: encoded({ msgType, term: 0n }),
    problem: /carries no term/,
  })),
  {
    title: "a forwarded proposal with a term",
    code: "malformed",
    bytes: encoded({ msgType: MessageType.MsgPropose, entries: [entryAt(0n, 0n)] }),
    problem: /must have none/,
  },
  {
    title: "an empty proposal",
    code: "malformed",
    bytes: encoded({ msgType: MessageType.MsgPropose, term: 0n }),
    problem: /has no entries/,
  },
  {
    title: "a read without its context",
    code: "malformed",
    bytes: encoded({ msgType: MessageType.MsgReadIndex, term: 0n }),
    problem: /0 entries where one is expected/,
  },
  {
    title: "entries with a gap",
    code: "malformed",
    bytes: appendOf(entryAt(6n, 3n), entryAt(8n, 3n)),
    problem: /7 is expected/,
  },
  {
    title: "entries out of order",
    code: "malformed",
    bytes: appendOf(entryAt(7n, 3n), entryAt(6n, 3n)),
    problem: /6 is expected/,
  },
  {
    title: "an entry of index 0",
    code: "malformed",
    bytes: appendOf(entryAt(0n, 3n)),
    problem: /6 is expected/,
  },
  { title: "an entry of term 0", code: "malformed", bytes: appendOf(entryAt(6n, 0n)), problem: /of term 0/ },
  {
    title: "an entry of a later term than the message",
    code: "malformed",
    bytes: appendOf(entryAt(6n, 4n)),
    problem: /of term 4/,
  },
  {
    title: "entries with decreasing terms",
    code: "malformed",
    bytes: appendOf(entryAt(6n, 3n), entryAt(7n, 2n)),
    problem: /of term 2 after one of term 3/,
  },
  {
    title: "an entry of an earlier term than the one before it in the log",
    code: "malformed",
    bytes: appendOf(entryAt(6n, 1n)),
    problem: /of term 1 after one of term 2/,
  },
  {
    title: "entries on a heartbeat",
    code: "malformed",
    bytes: encoded({ entries: [entryAt(6n, 3n)] }),
    problem: /must not carry entries/,
  },
  {
    title: "a snapshot without metadata",
    code: "malformed",
    bytes: encoded({ msgType: MessageType.MsgSnapshot, snapshot: create(SnapshotSchema, {}) }),
    problem: /no metadata/,
  },
  {
    title: "a snapshot message without a snapshot",
    code: "malformed",
    bytes: encoded({ msgType: MessageType.MsgSnapshot }),
    problem: /no metadata/,
  },
  {
    title: "a snapshot without a membership",
    code: "malformed",
    bytes: encoded({
      msgType: MessageType.MsgSnapshot,
      snapshot: create(SnapshotSchema, {
        metadata: create(SnapshotMetadataSchema, { index: 5n, term: 2n }),
      }),
    }),
    problem: /without a membership/,
  },
  {
    title: "a snapshot of index 0",
    code: "malformed",
    bytes: encoded({
      msgType: MessageType.MsgSnapshot,
      snapshot: create(SnapshotSchema, { metadata: metadataOf(0n, 2n) }),
    }),
    problem: /covers index 0/,
  },
  {
    title: "a snapshot of a later term than the message",
    code: "malformed",
    bytes: encoded({
      msgType: MessageType.MsgSnapshot,
      snapshot: create(SnapshotSchema, { metadata: metadataOf(5n, 4n) }),
    }),
    problem: /of term 4/,
  },
  {
    title: "a snapshot of term 0",
    code: "malformed",
    bytes: encoded({
      msgType: MessageType.MsgSnapshot,
      snapshot: create(SnapshotSchema, { metadata: metadataOf(5n, 0n) }),
    }),
    problem: /of term 0/,
  },
  {
    title: "an entry of term 0 at the beginning of a log",
    code: "malformed",
    bytes: encoded({ msgType: MessageType.MsgAppend, entries: [entryAt(1n, 0n)] }),
    problem: /entry 1 of term 0/,
  },
  {
    title: "a proposal whose second entry is of an unknown type",
    code: "unknownEnum",
    bytes: encoded({
      msgType: MessageType.MsgPropose,
      term: 0n,
      entries: [entryAt(0n, 0n), entryAt(0n, 0n, 7 as EntryType)],
    }),
    problem: /entry type 7/,
  },
  {
    title: "a message beyond the limit",
    code: "tooLarge",
    bytes: encoded({ context: new Uint8Array(1000) }),
    problem: /maxMessageBytes/,
    expect: { maxMessageBytes: 500 },
  },
];

describe("decoding", () => {
  it.each(REFUSALS)("rejects $title as $code", ({ bytes: given, code, problem, expect: expected }) => {
    let thrown: unknown;
    try {
      decodeMessage(given, { self: 2n, ...expected });
    } catch (error) {
      thrown = error;
    }
    expect(thrown).toBeInstanceOf(EnvelopeError);
    expect(thrown).toMatchObject({ code });
    expect(String(thrown)).toMatch(problem);
  });

  it("accepts messages that are exactly at the limits", () => {
    const snapshot = create(SnapshotSchema, { metadata: metadataOf(1n, 3n) });
    for (const given of [
      appendOf(),
      appendOf(entryAt(6n, 2n), entryAt(7n, 3n), entryAt(8n, 3n)),
      encoded({ msgType: MessageType.MsgSnapshot, snapshot }),
    ]) {
      const { length } = given;
      const decode = (maxMessageBytes: number) =>
        decodeMessage(given, { self: 2n, sender: 1n, maxMessageBytes });
      expect(decode(length)).toMatchObject({ from: 1n, term: 3n });
      expect(() => decode(length - 1)).toThrow(/exceeds the limit/);
    }
  });

  it("accepts each message type only with a valid term and entry count", () => {
    const usual = { term: 3n, counts: [0] };
    const special: Readonly<Partial<Record<keyof typeof MessageType, typeof usual>>> = {
      MsgAppend: { term: 3n, counts: [0, 1, 2] },
      MsgPropose: { term: 0n, counts: [1, 2] },
      MsgReadIndex: { term: 0n, counts: [1] },
      MsgReadIndexResp: { term: 3n, counts: [1] },
    };
    const isTaken = (given: Uint8Array): boolean => {
      try {
        return decodeMessage(given, { self: 2n }).to === 2n;
      } catch {
        return false;
      }
    };
    const snapshot = create(SnapshotSchema, { metadata: metadataOf(5n, 2n) });
    for (const msgType of Object.values(MessageType).filter((type) => typeof type === "number")) {
      const name = MessageType[msgType] as keyof typeof MessageType;
      const isLocal = ["MsgHup", "MsgBeat", "MsgUnreachable", "MsgSnapStatus", "MsgCheckQuorum"].includes(
        name,
      );
      const { term: expectedTerm, counts } = special[name] ?? usual;
      for (const term of [0n, 3n]) {
        for (const count of [0, 1, 2]) {
          const entries = [entryAt(6n, 3n), entryAt(7n, 3n)].slice(0, count);
          const given = encoded({ msgType, term, index: 5n, entries, snapshot });
          const expected = !isLocal && term === expectedTerm && counts.includes(count);
          expect(isTaken(given), `${name} of term ${term} with ${count} entries`).toBe(expected);
        }
      }
    }
  });

  it("accepts forwarded messages, even when they return to their origin", () => {
    const forwarded: Partial<Omit<Message, "$typeName">>[] = [
      { msgType: MessageType.MsgPropose, term: 0n, entries: [entryAt(0n, 0n)] },
      { msgType: MessageType.MsgReadIndex, term: 0n, entries: [entryAt(0n, 0n)] },
      { msgType: MessageType.MsgTransferLeader, term: 3n },
    ];
    for (const fields of forwarded) {
      for (const from of [2n, 5n]) {
        expect(decodeMessage(encoded({ ...fields, from }), { self: 2n, sender: 1n }).from).toBe(from);
      }
    }
  });

  it("checks the recipient and the sender of every message type", () => {
    const forwarded = [MessageType.MsgPropose, MessageType.MsgReadIndex, MessageType.MsgTransferLeader];
    const codeOf = (fields: Parameters<typeof encoded>[0]): unknown => {
      try {
        return decodeMessage(encoded(fields), { self: 2n, sender: 1n });
      } catch (error) {
        return error instanceof EnvelopeError ? error.code : error;
      }
    };
    for (const msgType of Object.values(MessageType).filter((type) => typeof type === "number")) {
      if (codeOf({ msgType }) === "localType") continue;
      const name = MessageType[msgType];
      for (const to of [0n, 9n]) expect(codeOf({ msgType, to }), name).toBe("wrongRecipient");
      for (const from of forwarded.includes(msgType) ? [0n] : [0n, 2n, 5n])
        expect(codeOf({ msgType, from }), `${name} from ${from}`).toBe("wrongSender");
    }
  });

  it("drops unknown fields, which could not be re-encoded", () => {
    const field99 = Uint8Array.of(0x98, 0x06, 1);
    const message = decodeMessage(Buffer.concat([encoded({}), field99]), { self: 2n });
    expect(toBinary(MessageSchema, message)).toEqual(encoded({}));
  });

  it("throws only EnvelopeError, for any bytes", async () => {
    const mutated = fc
      .tuple(anyMessage, fc.nat(), fc.integer({ min: 0, max: 255 }), fc.nat())
      .map(([message, at, value, cut]) => {
        const intact = toBinary(MessageSchema, message);
        if (intact.length > 0) intact[at % intact.length] = value;
        return intact.subarray(0, intact.length - (cut % 3));
      });
    await fc.assert(
      fc.property(fc.oneof(fc.uint8Array({ maxLength: 200 }), mutated), (given) => {
        try {
          decodeMessage(given, { self: 2n });
        } catch (error) {
          expect(error).toBeInstanceOf(EnvelopeError);
        }
      }),
      propertyRuns(2_000),
    );
  });
});
