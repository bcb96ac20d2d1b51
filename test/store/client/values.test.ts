// A value is either stored faithfully or rejected.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { StoredValue, toBytes, type ValueInput } from "../../../src/store/client/values.js";
import { propertyRuns } from "../../support/property.js";

test("numbers, arrays and objects round-trip", async () => {
  const values = fc.oneof(fc.integer(), fc.boolean(), fc.array(fc.jsonValue()), fc.object());
  await fc.assert(
    fc.property(values, (value) => {
      expect(JSON.stringify(new StoredValue(toBytes(value)).json())).toBe(JSON.stringify(value));
    }),
    propertyRuns(200),
  );
});

class Point {
  readonly x = 1;
}

test.each<[string, ValueInput, string]>([
  ["a date", new Date(0), '"1970-01-01T00:00:00.000Z"'],
  ["an instance with fields", new Point(), '{"x":1}'],
  ["an empty object", {}, "{}"],
  ["an empty array", [], "[]"],
  ["false", false, "false"],
  ["an empty object without a prototype", Object.create(null), "{}"],
])("%s is stored as JSON", (_, value, text) => {
  expect(new StoredValue(toBytes(value)).text).toBe(text);
});

test.each<[string, ValueInput]>([
  ["NaN", Number.NaN],
  ["Infinity", Number.POSITIVE_INFINITY],
  ["-Infinity", Number.NEGATIVE_INFINITY],
  ["a map", new Map([["a", 1]])],
  ["a set", new Set([1])],
  ["a promise", Promise.resolve(1)],
  ["an ArrayBuffer", new ArrayBuffer(2)],
  ["a Uint16Array", new Uint16Array(2)],
  ["a DataView", new DataView(new ArrayBuffer(2))],
  ["a function", () => 1],
  ["null", JSON.parse("null")],
  ["an object whose toJSON returns undefined", { toJSON: () => undefined }],
  ["an object with a bigint", { revision: 1n }],
])("%s is rejected because JSON cannot store it faithfully", (_, value) => {
  expect(() => toBytes(value)).toThrow(expect.objectContaining({ reason: "invalidArgument" }));
});

test("text is stored as UTF-8 and bytes unchanged, respecting subarray bounds", () => {
  expect([...toBytes('"ü')]).toEqual([0x22, 0xc3, 0xbc]);
  const part = Uint8Array.of(0xff, 0xc3, 0xbc, 0xff).subarray(1, 3);
  expect([...toBytes(part)]).toEqual([0xc3, 0xbc]);
  expect(new StoredValue(part).text).toBe("ü");
});

test("json() distinguishes invalid JSON from an error thrown by the parser callback", () => {
  const unexpected = new TypeError("a list was expected");
  const parse = () => {
    throw unexpected;
  };
  const notJson = expect.objectContaining({ reason: "notJson", cause: expect.any(SyntaxError) });
  expect(() => new StoredValue(toBytes("{")).json(parse)).toThrow(notJson);
  expect(() => new StoredValue(toBytes("{}")).json(parse)).toThrow(unexpected);
});
