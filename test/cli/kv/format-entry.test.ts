// A key and a value are printed on one line. Their contents cannot break the line, end a column or move the cursor.

import { expect, test } from "vitest";
import { entryLine, textOf, valueLine } from "../../../src/cli/kv/format-entry.js";

test("escapes every control character", () => {
  for (const code of [...Array(0x20).keys(), 0x7f, 0x85, 0x9b, 0x202e]) {
    const value = `a${String.fromCodePoint(code)}b`;
    const line = valueLine(Buffer.from(value));
    expect(/[\p{Cc}\u202e]/u.test(line), `character ${code}`).toBe(false);
    expect(JSON.parse(line)).toBe(value);
  }
  expect(valueLine(Buffer.from("a b"))).toBe("a b");
});

test("quotes keys with control characters so that they cannot mimic other keys", () => {
  const value = Buffer.from("1");
  const printed = ["tmp/x\nprod/config", "tmp/\u001b[2J"].map((key) => entryLine({ key, value }, true));
  expect(printed).toEqual(['"tmp/x\\nprod/config"', '"tmp/\\u001b[2J"']);
  expect(entryLine({ key: "a\tb", value })).toBe('"a\\tb"\t1');
  expect(entryLine({ key: "jobs/größe 1", value }, true)).toBe("jobs/größe 1");
});

/**
 * Input that decoders and terminals treat specially: a byte order mark, whitespace, line ends, control characters, a replacement
 * character and invalid UTF-8.
 */
const PIECES = [
  ...["\uFEFF", " ", "\t", "\r\n", "\0", "\u001b", "\u0085", "\uFFFD", "e\u0301", "😀", "\\", "a"].map(
    (text) => Buffer.from(text),
  ),
  Buffer.of(0xff),
  Buffer.of(0xc3),
];
const VALUES = PIECES.flatMap((first) => PIECES.map((second) => Buffer.concat([first, second])));

test("textOf returns the full text of valid UTF-8, and undefined otherwise", () => {
  for (const value of VALUES) {
    const text = value.toString("utf8");
    expect(textOf(value), value.toString("hex")).toBe(Buffer.from(text).equals(value) ? text : undefined);
  }
});

test("a value can be read back from its line, byte for byte", () => {
  for (const value of VALUES) {
    const line = valueLine(value);
    const text = line.startsWith('"') ? String(JSON.parse(line)) : line;
    expect(line.startsWith("0x") ? Buffer.from(line.slice(2), "hex") : Buffer.from(text)).toEqual(value);
  }
});
