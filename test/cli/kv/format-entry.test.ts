// A key and a value on one line of text: nothing in them can break the line, end its column, or move the cursor.

import { expect, test } from "vitest";
import { entryLine, textOf, valueLine } from "../../../src/cli/kv/format-entry.js";

test("every character that is no text is shown by its code", () => {
  for (const code of [...Array(0x20).keys(), 0x7f, 0x85, 0x9b]) {
    const value = `a${String.fromCodePoint(code)}b`;
    const line = valueLine(Buffer.from(value));
    expect(/[\p{Cc}]/u.test(line), `character ${code}`).toBe(false);
    expect(JSON.parse(line)).toBe(value);
  }
  expect(valueLine(Buffer.from("a b"))).toBe("a b");
});

test("a key that anybody may have written looks like no other one", () => {
  const value = Buffer.from("1");
  const told = ["tmp/x\nprod/config", "tmp/\u001b[2J"].map((key) => entryLine({ key, value }, true));
  expect(told).toEqual(['"tmp/x\\nprod/config"', '"tmp/\\u001b[2J"']);
  expect(entryLine({ key: "a\tb", value })).toBe('"a\\tb"\t1');
  expect(entryLine({ key: "jobs/größe 1", value }, true)).toBe("jobs/größe 1");
});

/** What decoders and terminals treat apart: a byte order mark, blanks, line ends, controls, a replacement character, broken UTF-8. */
const PIECES = [
  ...["\uFEFF", " ", "\t", "\r\n", "\0", "\u001b", "\u0085", "\uFFFD", "e\u0301", "😀", "\\", "a"].map(
    (text) => Buffer.from(text),
  ),
  Buffer.of(0xff),
  Buffer.of(0xc3),
];
const VALUES = PIECES.flatMap((first) => PIECES.map((second) => Buffer.concat([first, second])));

test("the text of a value is all of it, and only what is UTF-8 has one", () => {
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
