// Compares the factories with the generated code and the sizes with the encoder. Copies must share nothing mutable and retain no
// more memory than they need.

import { create, type DescMessage, type MessageShape, toBinary } from "@bufbuild/protobuf";
import { describe, expect, test } from "vitest";
import {
  ConfStateSchema,
  EntrySchema,
  EntryType,
  HardStateSchema,
  MessageSchema,
  MessageType,
  SnapshotMetadataSchema,
  SnapshotSchema,
} from "../../../src/gen/eraftpb_pb.js";
import { decodeMessage, encodeMessage, MessageInvalid } from "../../../src/raft/core/index.js";
import {
  copyConfState,
  copyMessage,
  copySnapshot,
  EntryArena,
  EntryChunks,
  entrySize,
  frozenEntry,
  limitSize,
  NO_BYTES,
  newConfState,
  newEntry,
  newHardState,
  newMessage,
  newNormalEntry,
  newSnapshot,
  snapshotPosition,
} from "../../../src/raft/core/messages.js";
import { bytes } from "../../support/test-node.js";

const filled = (length: number): Uint8Array => new Uint8Array(length).fill(7);

describe("message factories", () => {
  /** Compares field by field, including the type name, and as encoded bytes. */
  function expectSame<T extends DescMessage>(schema: T, made: MessageShape<T>, expected: MessageShape<T>) {
    expect({ ...made }).toEqual({ ...expected });
    expect(toBinary(schema, made)).toEqual(toBinary(schema, expected));
  }

  test("newMessage matches the generated code", () => {
    const plain = { msgType: MessageType.MsgAppend, to: 2n };
    expectSame(MessageSchema, newMessage(plain.msgType, plain.to), create(MessageSchema, plain));
    const fields = { from: 1n, term: 3n, index: 4n, commit: 5n, reject: true };
    expectSame(
      MessageSchema,
      newMessage(plain.msgType, plain.to, fields),
      create(MessageSchema, { ...plain, ...fields }),
    );
  });

  test("newEntry and newNormalEntry match the generated code", () => {
    const made = newEntry(EntryType.EntryConfChangeV2, 1n, 2n, bytes("data"), bytes("context"));
    const fields = { entryType: made.entryType, term: 1n, index: 2n };
    expectSame(
      EntrySchema,
      made,
      create(EntrySchema, { ...fields, data: bytes("data"), context: bytes("context") }),
    );
    expectSame(EntrySchema, newNormalEntry(1n, 2n), create(EntrySchema, { term: 1n, index: 2n }));
  });

  test("newHardState and newConfState match the generated code", () => {
    expectSame(
      HardStateSchema,
      newHardState(1n, 2n, 3n),
      create(HardStateSchema, { term: 1n, vote: 2n, commit: 3n }),
    );
    const fields = {
      voters: [1n],
      learners: [2n],
      votersOutgoing: [3n],
      learnersNext: [3n],
      autoLeave: true,
    };
    expectSame(ConfStateSchema, newConfState(fields), create(ConfStateSchema, fields));
    expectSame(ConfStateSchema, newConfState(), create(ConfStateSchema));
  });

  test("newSnapshot matches the generated code", () => {
    const confState = newConfState({ voters: [1n] });
    const made = newSnapshot(5n, 2n, confState, bytes("body"));
    const metadata = create(SnapshotMetadataSchema, { index: 5n, term: 2n, confState });
    expectSame(SnapshotSchema, made, create(SnapshotSchema, { data: bytes("body"), metadata }));
    expect({ ...made.metadata }).toEqual({ ...metadata });
  });
});

describe("copies", () => {
  test("copyConfState copies every list", () => {
    const original = newConfState({
      voters: [1n, 2n],
      learners: [3n],
      votersOutgoing: [4n],
      learnersNext: [4n],
      autoLeave: true,
    });
    const copy = copyConfState(original);
    expect(copy).toEqual(original);
    for (const list of ["voters", "learners", "votersOutgoing", "learnersNext"] as const) {
      expect(copy[list], list).not.toBe(original[list]);
    }
  });

  test("copySnapshot fills in missing metadata with index 0 and no members", () => {
    const blank = create(SnapshotSchema);
    expect(snapshotPosition(blank)).toEqual({ index: 0n, term: 0n });
    expect(copySnapshot(blank)).toEqual(newSnapshot(0n, 0n, newConfState()));
    const memberless = create(SnapshotSchema, { metadata: { index: 5n, term: 2n } });
    expect(copySnapshot(memberless)).toEqual(newSnapshot(5n, 2n, newConfState()));
  });

  test("copyMessage copies the context and unfrozen entries, and shares frozen ones", () => {
    const frozen = frozenEntry(newNormalEntry(1n, 1n, bytes("a")));
    const loose = newNormalEntry(1n, 2n, bytes("b"), bytes("c"));
    for (const entries of [[frozen, loose], [loose, frozen], [loose], [frozen]]) {
      const context = bytes("mark");
      const message = newMessage(MessageType.MsgAppend, 1n, { entries, context });
      const own = copyMessage(message);
      expect(own).toEqual(message);
      expect(own.context).not.toBe(context);
      for (const [position, entry] of own.entries.entries()) {
        expect(Object.isFrozen(entry)).toBe(true);
        expect(entry === entries[position]).toBe(entries[position] === frozen);
      }
    }
  });

  test("copyMessage returns the same message when it holds only frozen entries", () => {
    const entries = [frozenEntry(newNormalEntry(1n, 1n, bytes("a")))];
    const message = newMessage(MessageType.MsgAppend, 1n, { entries });
    expect(copyMessage(message)).toBe(message);
    const marked = newMessage(MessageType.MsgAppend, 1n, { entries, context: bytes("mark") });
    expect(copyMessage(marked)).not.toBe(marked);
    const mixed = newMessage(MessageType.MsgAppend, 1n, { entries: [...entries, newNormalEntry(1n, 2n)] });
    expect(copyMessage(mixed)).not.toBe(mixed);
  });
});

describe("EntryArena", () => {
  const KIB = 1024;
  const pieceOf = (copy: Uint8Array) => copy.buffer;

  /** Copies data of these sizes together. */
  function copiesOf(...sizes: readonly number[]): Uint8Array[] {
    const parts = sizes.map((size) => ({ data: filled(size), context: NO_BYTES }));
    const memory = new EntryArena(parts);
    return parts.map(({ data }) => memory.copy(data));
  }

  test("packs copies into one buffer of their total size", () => {
    const entries = [1, 2, 3].map((size) => ({ data: filled(size), context: filled(10 * size) }));
    const memory = new EntryArena(entries);
    const copies = entries.flatMap(({ data, context }) => [memory.copy(data), memory.copy(context)]);
    expect(copies).toEqual(entries.flatMap(({ data, context }) => [data, context]));
    expect(new Set(copies.map(pieceOf)).size).toBe(1);
    expect(copies[0]?.buffer.byteLength).toBe(66);
    expect(copies.map(({ byteOffset }) => byteOffset)).toEqual([0, 1, 11, 13, 33, 36]);
  });

  test("allocates only for the entries of a message that are copied", () => {
    const frozen = frozenEntry(newNormalEntry(1n, 1n, filled(500)));
    const loose = [newNormalEntry(1n, 2n, filled(30)), newNormalEntry(1n, 3n, filled(40))];
    const own = copyMessage(newMessage(MessageType.MsgAppend, 1n, { entries: [frozen, ...loose] }));
    expect(own.entries.map(({ data }) => data.buffer.byteLength)).toEqual([500, 70, 70]);
  });

  test("starts a new buffer after 8 KiB", () => {
    const copies = copiesOf(4 * KIB, 4 * KIB, 3 * KIB, 2 * KIB, 1 * KIB, 3 * KIB);
    expect(copies.map(({ buffer }) => buffer.byteLength / KIB)).toEqual([8, 8, 8, 8, 8, 3]);
    expect(new Set(copies.map(pieceOf)).size).toBe(3);
  });

  test("starts a buffer of the remaining size when a copy is one byte too large", () => {
    const copies = copiesOf(4 * KIB, 4 * KIB - 1, 2, 4 * KIB);
    expect(copies.map(({ buffer }) => buffer.byteLength)).toEqual([
      8 * KIB,
      8 * KIB,
      4 * KIB + 2,
      4 * KIB + 2,
    ]);
  });

  test("gives a copy of more than 4 KiB its own buffer", () => {
    const copies = copiesOf(10, 4 * KIB + 1, 20 * KIB, 20);
    expect(copies.map(({ buffer }) => buffer.byteLength)).toEqual([30, 4 * KIB + 1, 20 * KIB, 30]);
    expect(pieceOf(copiesOf(10, 4 * KIB)[1] ?? NO_BYTES).byteLength).toBe(10 + 4 * KIB);
  });

  test("copies bytes that were not passed to the constructor", () => {
    expect(new EntryArena([]).copy(filled(3))).toEqual(filled(3));
  });
});

describe("EntryChunks", () => {
  test("continues in a new chunk after the last one was transferred", () => {
    const chunks = new EntryChunks();
    const { buffer } = chunks.copy(filled(100), 1_000);
    structuredClone(buffer, { transfer: [buffer as ArrayBuffer] });
    expect(chunks.copy(filled(100), 1_000)).toEqual(filled(100));
  });
});

describe("entry sizes", () => {
  test.each([
    { what: "with only default values", entry: newNormalEntry(0n, 0n) },
    { what: "with small numbers", entry: newNormalEntry(1n, 127n) },
    { what: "with medium numbers", entry: newNormalEntry(128n, 16_383n) },
    { what: "with large numbers", entry: newNormalEntry(16_384n, 2n ** 40n) },
    { what: "around a fourth byte", entry: newNormalEntry(2n ** 21n - 1n, 2n ** 21n) },
    { what: "around a fifth byte", entry: newNormalEntry(2n ** 28n - 1n, 2n ** 28n) },
    { what: "with data", entry: newNormalEntry(1n, 1n, filled(100)) },
    { what: "with large data and a context", entry: newNormalEntry(1n, 1n, filled(200), filled(130)) },
    {
      what: "that changes the membership",
      entry: newEntry(EntryType.EntryConfChangeV2, 3n, 4n, filled(9), NO_BYTES),
    },
  ])("entrySize equals the encoded size of an entry $what", ({ entry }) => {
    expect(entrySize(entry)).toBe(toBinary(EntrySchema, entry).length);
  });
});

test("limitSize cuts a list at the limit but keeps at least one entry", () => {
  const entries = [1n, 2n, 3n].map((index) => newNormalEntry(1n, index, filled(10)));
  const size = entrySize(newNormalEntry(1n, 1n, filled(10)));
  const within = (maxBytes: number) => limitSize(entries, maxBytes).length;
  expect([0, size, 2 * size - 1, 2 * size, 3 * size - 1].map(within)).toEqual([1, 1, 1, 2, 2]);
  for (const maxBytes of [3 * size, Number.POSITIVE_INFINITY])
    expect(limitSize(entries, maxBytes)).toBe(entries);
  expect(limitSize([], 0)).toEqual([]);
});

test("a decoded message shares no memory with its bytes, and drops the fields of later versions", () => {
  const message = newMessage(MessageType.MsgAppend, 2n, { entries: [newNormalEntry(1n, 1n, filled(3))] });
  const unknownField = [0xf8, 0x07, 1];
  const received = Uint8Array.of(...encodeMessage(message), ...unknownField);
  const decoded = decodeMessage(received);
  received.fill(0);
  expect(encodeMessage(decoded)).toEqual(toBinary(MessageSchema, message));
});

test("bytes that are cut off, and a field that is out of range, make a message invalid", () => {
  const whole = encodeMessage(newMessage(MessageType.MsgAppend, 2n));
  expect(() => decodeMessage(whole.subarray(0, -1))).toThrow(MessageInvalid);
  expect(() => encodeMessage(newMessage(MessageType.MsgAppend, -1n))).toThrow(MessageInvalid);
});
