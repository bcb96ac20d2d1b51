// Node.js 24 and 26 change a key with an escape if an object with a similar key exists. Each test keeps such an object alive.

import { StructSchema } from "@bufbuild/protobuf/wkt";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { StateDecoder } from "../../src/database/command-machines/memory/state-decoder.js";
import { decodeValue } from "../../src/database/protocol/values/plain-data.js";
import { CommandRejected } from "../../src/protocol/command-rejected.js";
import { rejectionError, rejectionOf } from "../../src/protocol/rejections.js";
import { JSON_CODEC } from "../../src/rpc/protocols/codecs.js";
import { StoredValue } from "../../src/store/client/values.js";
import { parseJson } from "../../src/util/json.js";
import { finish } from "../../src/util/work.js";
import { propertyRuns } from "../support/property.js";

const text = fc.string({ unit: fc.constantFrom(...'\\"\n\0n:,{] é'), maxLength: 3 });
const { value } = fc.letrec((tie) => ({
  value: fc.oneof(
    { depthSize: "small" },
    text,
    fc.constantFrom(null, true, false, 0, -1.5, 1e21),
    fc.array(tie("value"), { maxLength: 3 }),
    fc.dictionary(fc.oneof(text, fc.constantFrom("__proto__", "7")), tie("value"), { maxKeys: 3 }),
  ),
}));

test("every value comes back as it was written, whatever was parsed before", async () => {
  await fc.assert(
    fc.property(fc.array(value), fc.constantFrom("", " \t\r"), (values, indent) => {
      const texts = values.map((value) => JSON.stringify({ "\\": value }, undefined, indent));
      expect(texts.map(parseJson).map((value) => JSON.stringify(value, undefined, indent))).toEqual(texts);
    }),
    propertyRuns(200),
  );
});

test("a text with an escaped key may be deeper than the call stack, and must be valid", () => {
  const depth = 50_000;
  expect(parseJson(`${'{"\\n":'.repeat(depth)}0${"}".repeat(depth)}`)).toBeTypeOf("object");
  expect(() => parseJson('{"\\n":0,}')).toThrow(SyntaxError);
});

function decodeState(text: string): unknown {
  const decoder = new StateDecoder(() => {});
  finish(decoder.add(text));
  return finish(decoder.end());
}

const decodeRequest = (text: string) => JSON_CODEC.decode(StructSchema, Buffer.from(text), {});

test.each<[string, (text: string) => unknown]>([
  ["a row", decodeValue],
  ["a state in memory", decodeState],
  ["a stored value", (text) => new StoredValue(Buffer.from(text)).json()],
  ["a request", (text) => Reflect.get(decodeRequest(text), "fields")],
  [
    "a rejection",
    (text) => rejectionOf(rejectionError(new CommandRejected("set", "no", "no", parseJson(text))))?.details,
  ],
])("%s keeps a key that ends in a quote after one that ends in a backslash", (name, read) => {
  const keys = ["5\\", '5"'];
  const objects = keys.map((key) => read(JSON.stringify({ [name]: 0, [key]: 0 })));
  expect(objects.map((object) => Object.keys(Object(object))[1])).toEqual(keys);
});

test("a request may not repeat a key with an escape", () => {
  expect(() => decodeRequest('{"\\n":0,"\\u000a":0}')).toThrow("duplicate");
});
