// Messages are parsed identically however the stream is split into chunks.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import {
  FRAME_PREFIX_BYTES,
  FrameReader,
  FrameTooLarge,
  writeFramePrefix,
} from "../../../src/rpc/wire/message-frames.js";
import { propertyRuns } from "../../support/property.js";

const MAX_BYTES = 8;

function prefixOf(length: number, flags?: number): Buffer {
  const prefix = Buffer.alloc(FRAME_PREFIX_BYTES, 0xff);
  writeFramePrefix(prefix, length, flags);
  return prefix;
}

test("a frame is emitted with its last byte, and only a partial frame is buffered", async () => {
  const frame = fc.record({ flags: fc.nat(255), body: fc.uint8Array({ maxLength: MAX_BYTES }) });
  const endlessSizes = fc.iterator(fc.nat(20), { minLength: Number.POSITIVE_INFINITY });
  const property = fc.property(fc.array(frame), endlessSizes, (frames, sizes) => {
    const encoded = frames.map(({ flags, body }) => Buffer.concat([prefixOf(body.length, flags), body]));
    const all = Buffer.concat(encoded);
    const ends = encoded.map((_, nth) => Buffer.concat(encoded.slice(0, nth + 1)).length);
    const reader = new FrameReader(MAX_BYTES);
    const read: typeof frames = [];
    let at = 0;
    for (const size of sizes) {
      const piece = all.subarray(at, at + size);
      at += piece.length;
      for (const { flags, body } of reader.push(piece)) read.push({ flags, body: Uint8Array.from(body) });
      const whole = ends.filter((end) => end <= at);
      const buffered = at - (whole.at(-1) ?? 0);
      expect([read.length, reader.heldBytes > 0]).toEqual([whole.length, buffered > 0]);
      expect(reader.heldBytes).toBeGreaterThanOrEqual(buffered);
      if (at === all.length) break;
    }
    expect(read).toEqual(frames);
  });
  await fc.assert(property, propertyRuns(50));
});

test.each([MAX_BYTES + 1, 2 ** 31, 2 ** 32 - 1])(
  "a frame of %i bytes is rejected at its prefix, after earlier frames are emitted",
  (length) => {
    const frames = new FrameReader(MAX_BYTES).push(
      Buffer.concat([prefixOf(MAX_BYTES), Buffer.alloc(MAX_BYTES), prefixOf(length)]),
    );
    expect(frames.next().value).toEqual({ flags: 0, body: Buffer.alloc(MAX_BYTES) });
    expect(() => frames.next()).toThrow(FrameTooLarge);
  },
);
