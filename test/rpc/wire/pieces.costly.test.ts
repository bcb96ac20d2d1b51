// Buffered chunks keep their contents and add little memory overhead, however small they are.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { FrameInput } from "../../../src/rpc/http2/frame-input.js";
import { RequestHeaderReader } from "../../../src/rpc/http2/request-headers.js";
import { FrameReader } from "../../../src/rpc/wire/message-frames.js";
import { addPiece } from "../../../src/rpc/wire/pieces.js";
import { kept } from "../../support/garbage.js";
import { propertyRuns } from "../../support/property.js";
import { PREFACE, REQUEST, SETTINGS } from "../http2/raw-client.js";

test("a million one-byte chunks are coalesced into fewer than 2,000", () => {
  const pieces: Buffer[] = [];
  const read = Buffer.alloc(64 * 1_024, "a");
  for (let byte = 0; byte < 1_000_000; byte += 1) addPiece(pieces, read.subarray(7, 8));
  expect(pieces.length).toBeLessThan(2_000);
  expect(Buffer.concat(pieces).length).toBe(1_000_000);
  // No chunk retains the socket's read buffer.
  expect(pieces.some(({ buffer }) => buffer === read.buffer)).toBe(false);
});

test("chunks of any size keep their bytes", async () => {
  await fc.assert(
    fc.property(fc.array(fc.uint8Array({ maxLength: 3_000 }), { maxLength: 10 }), (all) => {
      const pieces: Buffer[] = [];
      for (const piece of all) addPiece(pieces, Buffer.from(piece));
      expect(Buffer.concat(pieces).equals(Buffer.concat(all))).toBe(true);
    }),
    propertyRuns(100),
  );
});

test.each([0, 3])("a parser with %i leftover bytes does not retain the read buffer", async (more) => {
  const frames = new FrameInput({
    headers: () => undefined,
    data: () => undefined,
    control: () => undefined,
  });
  const messages = new FrameReader(1_000);
  const headers = new RequestHeaderReader(1_000);
  const feed = (read: (bytes: Buffer) => void, whole: Buffer): WeakRef<object> => {
    const memory = Buffer.alloc(64 * 1_024);
    read(memory.subarray(0, whole.copy(memory) + more));
    return new WeakRef(memory.buffer);
  };
  const all = new Map([
    ["HTTP/2 frames", feed((bytes) => frames.push(bytes), Buffer.concat([PREFACE, SETTINGS]))],
    ["messages", feed((bytes) => void [...messages.push(bytes)], Buffer.from([0, 0, 0, 0, 1, 7]))],
    ["headers", feed((bytes) => void headers.read(bytes), REQUEST)],
  ]);
  expect(await kept(all)).toEqual([]);
  // These uses keep the parsers reachable until after the check.
  frames.push(Buffer.alloc(0));
  expect(headers.read(REQUEST)).toMatchObject({ ":path": "/" });
  expect(messages.heldBytes).toBeLessThan(16 * 1_024);
});

test("large chunks that fill much of their buffer are not copied", () => {
  const all: Buffer[] = [Buffer.alloc(1_024), Buffer.alloc(2_048), Buffer.alloc(16_384).subarray(0, 8_192)];
  const pieces: Buffer[] = [];
  for (const piece of all) addPiece(pieces, piece);
  expect(pieces.map((piece) => all.indexOf(piece))).toEqual([0, 1, 2]);
});
