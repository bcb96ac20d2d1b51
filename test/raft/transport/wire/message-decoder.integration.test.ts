// Raft's messages decode as in protobuf-es, even from damaged bytes, and their entries are frozen copies.

import { execFileSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { create, equals, fromBinary, toBinary } from "@bufbuild/protobuf";
import { buildSync } from "esbuild";
import * as fc from "fast-check";
import { expect, it } from "vitest";
import { EntrySchema, type Message, MessageSchema } from "../../../../src/gen/eraftpb_pb.js";
import { ARENA_CHUNK_BYTES } from "../../../../src/raft/core/messages.js";
import { encodeEnvelope, readMessage } from "../../../../src/raft/transport/wire/envelope.js";
import { propertyRuns } from "../../../support/property.js";
import { append } from "../support/doubles.js";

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
      bootstrapId: number,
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
  const expected = readByReflection(encoded);
  const input = Uint8Array.from(encoded);
  if (expected === undefined) {
    expect(() => readMessage(input)).toThrow();
    return;
  }
  const decoded = readMessage(input);
  if (decoded.snapshot === undefined) input.fill(0xff);
  expect(equals(MessageSchema, decoded, expected)).toBe(true);
  expect(decoded.entries.every(Object.isFrozen)).toBe(true);
}

it("decodes any message like protobuf-es", async () => {
  await fc.assert(
    fc.property(message, (any) => expectSameReading(toBinary(MessageSchema, any))),
    propertyRuns(500),
  );
});

it("decodes damaged messages like protobuf-es", async () => {
  const damage = fc.array(fc.tuple(fc.nat(), fc.nat(255), fc.constantFrom("change", "insert", "cut")), {
    minLength: 1,
    maxLength: 4,
  });
  await fc.assert(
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
])("decodes %s like protobuf-es", (_, hex) => {
  expectSameReading(Buffer.from(hex.replaceAll(" ", ""), "hex"));
});

it("an entry keeps at most one chunk of a large request alive", () => {
  const { entries } = readMessage(toBinary(MessageSchema, append(1n, 2n, 5n, 1_000, 200)));
  expect(entries[0]?.data.buffer.byteLength).toBeLessThanOrEqual(ARENA_CHUNK_BYTES);
});

it.each([2_500, 4_096, 5_000])("entries of %d bytes are copied only once", (bytes) => {
  const encoded = toBinary(MessageSchema, append(1n, 2n, 5n, bytes, 20));
  const buffers = new Set(readMessage(encoded).entries.map(({ data }) => data.buffer));
  const copiedBytes = [...buffers].reduce((sum, { byteLength }) => sum + byteLength, 0);
  expect(copiedBytes).toBeLessThanOrEqual(encoded.length);
});

it("a process that forbids code generation reads frozen copies and writes the same envelope", () => {
  const sent = append(1n, 2n, 5n, 300, 40);
  const contents = `
    import { decodeMessage, encodeEnvelope } from "./envelope.js";
    const input = Buffer.from([${toBinary(MessageSchema, sent)}]);
    const message = decodeMessage(input, { self: ${sent.to}n });
    input.fill(0);
    if (!message.entries.every(Object.isFrozen)) throw new Error("the entries are not frozen");
    process.stdout.write(encodeEnvelope([{ group: { id: 7n }, messages: [message] }], Buffer.alloc(20_000)));`;
  const resolveDir = fileURLToPath(new URL("../../../../src/raft/transport/wire", import.meta.url));
  const { outputFiles } = buildSync({
    stdin: { contents, resolveDir },
    bundle: true,
    platform: "node",
    write: false,
  });
  const written = execFileSync(process.execPath, ["--disallow-code-generation-from-strings"], {
    input: outputFiles[0]?.text,
  });
  expect(
    Buffer.compare(
      written,
      encodeEnvelope([{ group: { id: 7n }, messages: [sent], bytes: 0 }], Buffer.alloc(20_000)),
    ),
  ).toBe(0);
});
