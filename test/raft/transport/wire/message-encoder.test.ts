// The encoder's size bounds must cover the largest messages without overestimating much.

import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { describe, expect, it } from "vitest";
import { type Message, MessageSchema } from "../../../../src/gen/eraftpb_pb.js";
import { SendRaftMessageRequestSchema } from "../../../../src/gen/service_pb.js";
import { envelopeBytesBound } from "../../../../src/raft/transport/wire/envelope.js";
import { messageBytesBound } from "../../../../src/raft/transport/wire/message-size.js";
import { BackwardWriter } from "../../../../src/util/protobuf/backward-writer.js";
import { heartbeat } from "../support/doubles.js";

describe("encoding", () => {
  const MOST = 2n ** 64n - 1n;
  const MANY = Array.from({ length: 100 }, () => MOST);
  const LONG = new Uint8Array(1_000);
  const largeEntry = { entryType: 2, term: MOST, index: MOST, data: LONG, context: LONG, syncLog: true };

  it.each<[string, MessageInitShape<typeof MessageSchema>]>([
    ["nothing else", {}],
    ["a context", { context: LONG }],
    ["entries", { entries: MANY.map(() => largeEntry) }],
    ["the body of a snapshot", { snapshot: { data: LONG } }],
    ...["voters", "learners", "votersOutgoing", "learnersNext"].map(
      (role): [string, MessageInitShape<typeof MessageSchema>] => [
        role,
        { snapshot: { metadata: { index: MOST, term: MOST, confState: { [role]: MANY } } } },
      ],
    ),
  ])("the size bound covers maximum values in every field, and %s", (_, fields) => {
    const message = create(MessageSchema, {
      msgType: 18,
      to: MOST,
      from: MOST,
      term: MOST,
      logTerm: MOST,
      index: MOST,
      commit: MOST,
      reject: true,
      rejectHint: MOST,
      requestSnapshot: MOST,
      deprecatedPriority: MOST,
      commitTerm: MOST,
      priority: -1n,
      ...fields,
    });
    const { length } = toBinary(MessageSchema, message);
    expect(messageBytesBound(message)).toBeGreaterThanOrEqual(length);
    // Queues and envelopes use the bound to decide when they are full.
    expect(messageBytesBound(message)).toBeLessThan(1.05 * length + 150);
  });

  it.each([1, 100])("the envelope bound covers the framing of %i messages per group", (count) => {
    const groups = MANY.map((groupId) => ({
      groupId,
      message: new Array<Uint8Array>(count).fill(new Uint8Array(128)),
    }));
    const { length } = toBinary(
      SendRaftMessageRequestSchema,
      create(SendRaftMessageRequestSchema, { groups }),
    );
    const parts = MANY.map((id) => ({
      group: { id },
      messages: new Array<Message>(count).fill(heartbeat(1n, 2n)),
      bytes: count * 128,
    }));
    expect(envelopeBytesBound(parts)).toBeGreaterThanOrEqual(length);
  });

  it("encodes varints of every length and UTF-8 text like protobuf-es", () => {
    const numbers = Array.from({ length: 64 }, (_, bits) => [
      2n ** BigInt(bits),
      2n ** BigInt(bits + 1) - 1n,
    ]).flat();
    for (const number of [...numbers, 2n ** 53n + 1n]) {
      const writer = new BackwardWriter(Buffer.alloc(100));
      writer.text(3, "größer");
      writer.varint64(number);
      const expected = new BinaryWriter().uint64(number);
      expected.tag(3, WireType.LengthDelimited).string("größer");
      expect([...writer.written()], String(number)).toEqual([...expected.finish()]);
    }
  });
});
