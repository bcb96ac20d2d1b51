// Checks namespaces against a model: a namespace contains exactly the keys that start with its prefix, in UTF-8 order.

import { create } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { KeyRangeSchema } from "../../../src/gen/raftnode/kv_pb.js";
import type { KeySelection } from "../../../src/store/client/key-space.js";
import { KeySpace } from "../../../src/store/client/key-space.js";
import { keySpan } from "../../../src/store/kv/kv-key-range.js";
import { propertyRuns } from "../../support/property.js";

/** Includes the characters after which UTF-8 order has a gap or ends. */
const character = fc.constantFrom(
  "a",
  "b",
  "/",
  "\u{d7ff}",
  "\u{e000}",
  "\u{ffff}",
  "\u{10000}",
  "\u{10ffff}",
);
const text = (minLength: number) => fc.string({ unit: character, minLength, maxLength: 3 });
const selection: fc.Arbitrary<KeySelection> = fc.oneof(
  fc.record({ key: text(1) }),
  fc.record({ prefix: text(0) }),
  fc.record({ start: text(0), end: text(0) }),
);

const isBefore = (a: string, b: string) => Buffer.compare(Buffer.from(a), Buffer.from(b)) < 0;

function isSelected(key: string, keys: KeySelection): boolean {
  if ("key" in keys) return key === keys.key;
  if ("prefix" in keys) return key.startsWith(keys.prefix);
  const { start = "", end = "" } = keys;
  return !isBefore(key, start) && (end === "" || isBefore(key, end));
}

test("a selection in a namespace matches only the namespace's own keys", async () => {
  const compare = (prefix: string, keys: KeySelection, key: string, isInside: boolean) => {
    const space = new KeySpace(prefix);
    const stored = isInside ? prefix + key : key;
    const isMeant = stored.startsWith(prefix) && isSelected(space.fromStored(stored), keys);
    expect(keySpan(create(KeyRangeSchema, space.range(keys))).includes(stored)).toBe(isMeant);
  };
  await fc.assert(fc.property(text(0), selection, text(1), fc.boolean(), compare), propertyRuns(500));
});

test.each([
  ["a/", "a0"],
  ["a\u{d7ff}", "a\u{e000}"],
  ["a\u{ffff}", "a\u{10000}"],
  ["a\u{103ff}", "a\u{10400}"],
  ["a\u{10ffff}\u{10ffff}", "b"],
  ["\u{10ffff}", ""],
])("an open-ended interval in namespace %j ends before %j", (prefix, end) => {
  const { range } = new KeySpace(prefix).range({ start: "s" });
  expect(range).toEqual({ case: "interval", value: { start: `${prefix}s`, end } });
});

test.each([
  ['{ "key": "a", "prefix": "a" }', "not by { key, prefix }"],
  ['{ "key": "a", "start": "a" }', "not by { key, start }"],
  ['{ "strat": "a", "end": "b" }', "not by { strat, end }"],
  ['{ "start": "a", "end": null }', "end must be a string, got null"],
  ['{ "key": 1 }', "key must be a string, got 1"],
])("rejects the selection %s", (keys, problem) => {
  expect(() => new KeySpace("n/").range(JSON.parse(keys))).toThrow(problem);
});

test.each([{ key: "a" }, { prefix: "a" }, { start: "a", end: "b" }])(
  "the selection %j ignores unrelated properties",
  (keys) => {
    const [space, more] = [new KeySpace("n/"), { ...keys, note: "" }];
    expect(space.range(more)).toEqual(space.range(keys));
  },
);
