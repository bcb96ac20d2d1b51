// The JSON in which operators read and write plain data.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { parseJsonText, toJsonText } from "../../../../src/database/protocol/values/json-text.js";
import { encodeValue } from "../../../../src/database/protocol/values/plain-data.js";
import { propertyRuns } from "../../../support/property.js";

test("every value survives its text, also when a tool reformats it", async () => {
  const key = fc.oneof(fc.constantFrom("$", "v", "__proto__"), fc.string());
  const values = [
    fc.double(),
    fc.bigInt(),
    fc.date(),
    fc.uint8Array({ maxLength: 4 }),
    fc.constantFrom("", "\\", '"1234567890123456789', "\ud800", undefined, null),
  ];
  const anything = fc.anything({
    key,
    values,
    withMap: true,
    withSet: true,
    withNullPrototype: true,
    maxDepth: 2,
    maxKeys: 3,
  });
  await fc.assert(
    fc.property(anything, (value) => {
      const spaced = toJsonText(value).replace(/"(?:\\.|[^"\\])*"|[{,]/g, "$&\r\n ");
      expect(encodeValue(parseJsonText(spaced))).toBe(encodeValue(value));
    }),
    propertyRuns(100),
  );
});

test("an object that occurs twice is written twice, unless that never ends or explodes", () => {
  const tags = ["a"];
  expect(toJsonText({ tags, again: tags })).toBe('{"tags":["a"],"again":["a"]}');
  const circular: unknown[] = [];
  circular.push(circular);
  let doubled: unknown = [];
  for (let depth = 0; depth < 60; depth += 1) doubled = [doubled, doubled];
  for (const value of [circular, doubled])
    expect(encodeValue(parseJsonText(toJsonText(value)))).toBe(encodeValue(value));
});

test.each([
  ["9007199254740992", 2 ** 53],
  ["1.152921504606847e+18", 2 ** 60],
  ["0.12345678901234567890", 0.123_456_789_012_345_68],
  ['"\\"9007199254740993"', '"9007199254740993'],
])("%s is accepted", (text, value) => {
  expect(parseJsonText(text)).toBe(value);
});

test.each([
  ["[-9007199254740993]", "would round"],
  ["9007199254740993.00", "would round"],
  ["1152921504606847000", "would round"],
  ["1e999", "would round"],
  ['{"$":"USD"}', "is reserved"],
  ['[{"$":"date","v":"2024-01-01"}]', "milliseconds since 1970"],
  ['{"$":"bigint","v":7}', "malformed"],
  ['{"$":"bigint","v":""}', "malformed"],
  ['{"$":"bigint","v":"7","unit":"cents"}', "malformed"],
  ['{"$":"bytes","v":"not base64!"}', "base64"],
  ['{"$":"map","v":[1]}', "KEY, VALUE"],
  ['{"$":"object","v":[1,2]}', "NAME"],
  ['[{"$":"ref","v":1}]', "no earlier object"],
])("%s is refused", (text, message) => {
  expect(() => parseJsonText(text)).toThrow(message);
});
