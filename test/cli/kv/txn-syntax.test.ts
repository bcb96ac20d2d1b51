// The command-line syntax of transactions: its meaning, the quoting of keys and values, and invalid input.

import { describe, expect, test } from "vitest";
import { parseCompare, parseStep } from "../../../src/cli/commands/txn.js";

/** Too large for a number to hold exactly. */
const LARGEST = 10n ** 19n - 1n;

test.each([
  ["k exists", { key: "k", exists: true }],
  ["k missing", { key: "k", exists: false }],
  ["k value != a b", { key: "k", relation: "notEqual", value: "a b" }],
  ["k value = 7", { key: "k", relation: "equal", value: "7" }],
  ["k value = it exists", { key: "k", relation: "equal", value: "it exists" }],
  ["k mod = 7", { key: "k", relation: "equal", modRevision: 7n }],
  [`k mod < ${LARGEST}`, { key: "k", relation: "less", modRevision: LARGEST }],
  ["k version > 0", { key: "k", relation: "greater", version: 0n }],
  ["k created < 9", { key: "k", relation: "less", createRevision: 9n }],
])("parses the condition %s", (text, compare) => {
  expect(parseCompare(text)).toEqual(compare);
});

describe("quoting in conditions and steps", () => {
  test.each([
    ["k/1", "k/1"],
    ['"my key"', "my key"],
    ["'my key'", "my key"],
    [String.raw`"a \"b\"\n\\"`, 'a "b"\n\\'],
    [String.raw`'a "b"\n\'`, String.raw`a "b"\n${"\\"}`],
    [`it's"so"`, `it's"so"`],
    ['""', ""],
  ])("parses the key %s as %j", (word, key) => {
    const conditions = ["exists", "value = v", "mod = 1", "version = 1", "created = 1"];
    expect(conditions.map((rest) => parseCompare(`${word} ${rest}`).key)).toEqual(conditions.map(() => key));
    const steps = [
      `put ${word} v`,
      `delete ${word}`,
      `get ${word}`,
      `delete-prefix ${word}`,
      `range ${word}`,
    ];
    expect(steps.map(parseStep)).toEqual([
      { kind: "set", key, value: "v" },
      { kind: "delete", key },
      { kind: "get", key },
      { kind: "deleteRange", keys: { prefix: key } },
      { kind: "range", keys: { prefix: key } },
    ]);
  });

  test.each([
    ["", ""],
    ["a b", "a b"],
    [" a\t", " a\t"],
    ["two\nlines\n", "two\nlines\n"],
    ['"my value"', "my value"],
    ["'my value'", "my value"],
    [`'"quoted"'`, '"quoted"'],
    [String.raw`"a \"b\""`, 'a "b"'],
    ['{"a": "b"}', '{"a": "b"}'],
    ['"a" and "b"', '"a" and "b"'],
    ["'a' and 'b'", "'a' and 'b'"],
    ["'tis", "'tis"],
  ])("parses the value %j as %j", (text, value) => {
    expect(parseStep(`put k ${text}`)).toEqual({ kind: "set", key: "k", value });
    expect(parseCompare(`k value = ${text}`)).toEqual({ key: "k", relation: "equal", value });
  });

  test("rejects a backslash escape that is invalid in JSON", () => {
    const word = String.raw`"C:\dir"`;
    const refusal = expect.objectContaining({
      code: "commander.invalidArgument",
      message: expect.stringContaining(`${word} is not a valid quoted string`),
    });
    for (const step of [`get ${word}`, `put k ${word}`]) expect(() => parseStep(step), step).toThrow(refusal);
    expect(() => parseCompare(`${word} exists`)).toThrow(refusal);
  });
});

test.each([
  "",
  "k",
  "k is there",
  "k value ~ x",
  "k mod <= 7",
  "k size = 7",
  "k exists not",
  "my key exists",
  "my key mod = 7",
  "'k exists",
  "k mod = x",
  "k mod = ",
  "k mod = -1",
  "k mod = 7x",
  "k version = 0x7",
  `k created = ${LARGEST + 1n}`,
])("rejects %j as a condition", (text) => {
  expect(() => parseCompare(text)).toThrow(/KEY missing/);
});

test.each([
  "",
  "put k",
  "delete",
  "delete-prefix ",
  "get a b",
  "delete-prefix my keys/",
  "forget k",
  "output k v",
  'put "my key my value',
  'get "my',
  "get 'my",
])("rejects %j as a step", (text) => {
  expect(() => parseStep(text)).toThrow(/put KEY VALUE/);
});
