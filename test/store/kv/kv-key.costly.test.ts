// Keys convert between bytes and text without loss, even if they are not valid UTF-8.

import { isUtf8 } from "node:buffer";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { keyBytes, keyText } from "../../../src/store/kv/kv-key.js";
import { propertyRuns } from "../../support/property.js";

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");

test("valid UTF-8 converts unchanged", () => {
  for (const text of ["", "a", "grüße/€/𝄞", "\u{1f480}", "\u0000", "ü".repeat(5_000)]) {
    expect(keyText(Buffer.from(text))).toBe(text);
    expect(hex(keyBytes(text))).toBe(hex(Buffer.from(text)));
  }
});

test("any bytes round-trip, and distinct keys have distinct text", async () => {
  const pieces = fc.oneof(
    fc.uint8Array({ maxLength: 4 }),
    fc.string({ unit: "binary", maxLength: 3 }).map((text) => Uint8Array.from(Buffer.from(text))),
    // A truncated character, an overlong encoding, an encoded surrogate, and bytes that are never valid.
    fc
      .constantFrom([0xe2, 0x82], [0xc0, 0x80], [0xed, 0xb2, 0x80], [0xff, 0xfe])
      .map((bytes) => Uint8Array.from(bytes)),
  );
  const keys = fc.array(pieces, { maxLength: 6 }).map((parts) => Buffer.concat(parts));
  await fc.assert(
    fc.property(keys, keys, (a, b) => {
      expect(hex(keyBytes(keyText(a)))).toBe(hex(a));
      expect(keyText(a) === keyText(b)).toBe(a.equals(b));
    }),
    propertyRuns(300),
  );
});

test("bytes are decoded as text exactly where they are valid UTF-8", () => {
  const edges = [0x7f, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc0];
  const firsts = [0xc1, 0xc2, 0xdf, 0xe0, 0xe1, 0xed, 0xef, 0xf0, 0xf1, 0xf4, 0xf5];
  const tails = [[], [0x7f], [0x80], [0x80, 0xbf], [0xbf, 0xc0]];
  for (const key of firsts.flatMap((a) =>
    edges.flatMap((b) => tails.map((tail) => Buffer.of(a, b, ...tail))),
  )) {
    expect(keyText(key) === key.toString("utf8")).toBe(isUtf8(key));
    expect(hex(keyBytes(keyText(key)))).toBe(hex(key));
  }
});

test("text next to invalid bytes stays text, so that prefixes still match", () => {
  const [text, stray] = ["aü€\ue000\uffff𝄞\u{10ffff}", Buffer.of(0xff)];
  const key = Buffer.concat([Buffer.from(text), stray, Buffer.from(text)]);
  expect(keyText(key)).toBe(`${text}${keyText(stray)}${text}`);
  expect(hex(keyBytes(keyText(key)))).toBe(hex(key));
});
