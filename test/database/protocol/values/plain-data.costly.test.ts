// Compares the fast paths of encoding and copying with the general ones, on plain data and on everything that only resembles it.

import * as fc from "fast-check";
import { expect, onTestFinished, test } from "vitest";
import { sharingOwnDefaults } from "../../../../src/database/protocol/values/message-defaults.js";
import { isObject } from "../../../../src/database/protocol/values/object-kinds.js";
import {
  copyResult,
  copyValue,
  decodeValue,
  encodeAndCopy,
  encodeAnyValue,
  encodeResult,
  encodeValue,
} from "../../../../src/database/protocol/values/plain-data.js";
import { smallValueText } from "../../../../src/database/protocol/values/small-value.js";
import { decodeTree } from "../../../../src/database/protocol/values/tree-decoder.js";
import { UNDECODED } from "../../../../src/database/protocol/values/value-decoder.js";
import { messageWithPath } from "../../../../src/database/protocol/values/value-path.js";
import { parseJson } from "../../../../src/util/json.js";
import { propertyRuns } from "../../../support/property.js";

const KEYS = ["a", "b", "1", "0", "v", "toJSON", "constructor", "\n", "\\", "\ud800", "é"];
const anyTree = fc.anything({
  key: fc.constantFrom(...KEYS),
  stringUnit: fc.constantFrom(...'a"\\\n\0\u2028é€😀', "\udc00"),
  maxDepth: 3,
  maxKeys: 3,
  withBigInt: true,
  withDate: true,
});

/** The getters and traps that have run. */
let calls: string[] = [];
const noted = (name: string) => () => void calls.push(name);
const firstKey = (object: object): string => Object.keys(object)[0] ?? "a";
const define = (object: object, key: PropertyKey, field: PropertyDescriptor): object =>
  Object.defineProperty(object, key, { configurable: true, ...field });

/** Each changes an object, or returns one for its place. */
const ODDITIES: Readonly<Record<string, (object: object, root: object) => unknown>> = {
  nothing: (object) => object,
  getter: (object) => define(object, firstKey(object), { get: noted("get"), enumerable: true }),
  setter: (object) => define(object, firstKey(object), { set: noted("set"), enumerable: true }),
  hidden: (object) => define(object, firstKey(object), { value: 1, enumerable: false }),
  hiddenToJson: (object) => define(object, "toJSON", { value: noted("toJSON") }),
  symbolKey: (object) => define(object, Symbol(), { get: noted("symbol"), enumerable: true }),
  extra: (object) => Object.assign(object, { extra: 1 }),
  gap: (object) => Reflect.deleteProperty(object, firstKey(object)) && object,
  gapAndExtra: (object) =>
    Reflect.deleteProperty(object, firstKey(object)) && Object.assign(object, { x: 1 }),
  tag: (object) => Object.assign(object, { $: "date" }),
  protoKey: (object) => define(object, "__proto__", { value: {}, enumerable: true }),
  bare: (object) => Object.setPrototypeOf(object, null),
  asObject: (object) => Object.setPrototypeOf(object, Object.prototype),
  asArray: (object) => Object.setPrototypeOf(object, Array.prototype),
  instance: (object) => Object.setPrototypeOf(object, class Row {}.prototype),
  boxed: () => Object.setPrototypeOf(Object(1), Object.prototype),
  frozen: (object) => Object.freeze(object),
  twice: (object) => [object, object],
  cycle: (_, root) => root,
  deep: (object) => Array.from({ length: 40 }).reduce((inner) => [inner], object),
  collections: (object) => [new Map([[1, object]]), new Set([2]), Uint8Array.of(3)],
  method: () => noted("method"),
  symbol: () => Symbol(),
  proxy: (object) =>
    new Proxy(object, new Proxy({}, { get: (_, trap) => void calls.push(`trap ${String(trap)}`) })),
};

function placesIn(parent: object): (readonly [parent: object, key: string, object: object])[] {
  return Object.entries(parent).flatMap(([key, item]) =>
    isObject(item) ? [[parent, key, item] as const, ...placesIn(item)] : [],
  );
}

function outcomeOf(encode: () => string) {
  calls = [];
  try {
    return { text: encode(), calls };
  } catch (error) {
    return { error: messageWithPath(error), calls };
  }
}

/** A tree in which one object has an oddity. */
const anyValue = fc
  .tuple(
    fc.oneof(
      fc.tuple(fc.jsonValue()),
      fc.tuple(anyTree),
      fc.record({ a: anyTree, b: fc.date(), c: fc.tuple(fc.nat()) }),
    ),
    fc.constantFrom(...Object.keys(ODDITIES)),
    fc.nat(),
  )
  .map(([tree, oddity, at]) => {
    const holder = { root: structuredClone(tree) };
    const places = placesIn(holder);
    const [parent, key, object] = places[at % places.length] ?? [holder, "root", holder.root];
    Reflect.set(parent, key, ODDITIES[oddity]?.(object, holder.root));
    return holder;
  });

test("the fast encoder gives the same text or error as the general one, and runs no further getter or trap", async () => {
  const anyOptions = fc.record(
    { isStrict: fc.boolean(), acceptsDefaults: fc.boolean(), maxDepth: fc.nat(8), maxLength: fc.nat(400) },
    { requiredKeys: ["isStrict"] },
  );
  await fc.assert(
    fc.property(anyValue, anyOptions, ({ root }, options) => {
      expect(outcomeOf(() => encodeValue(root, options))).toEqual(
        outcomeOf(() => encodeAnyValue(root, options)),
      );
    }),
    propertyRuns(),
  );
});

test("parsed JSON gives the value of its text each time that it is decoded as a tree", async () => {
  await fc.assert(
    fc.property(anyValue, ({ root }) => {
      const { text } = outcomeOf(() => encodeValue(root));
      if (!text) return;
      const json = parseJson(text);
      for (const tree of [decodeTree(json), decodeTree(json)])
        if (tree !== UNDECODED) expect(encodeValue(tree)).toBe(encodeValue(decodeValue(text)));
    }),
    propertyRuns(300),
  );
});

test("the result of a query is copied or refused as any other value, and shares no object with its source", async () => {
  await fc.assert(
    fc.property(anyValue, ({ root }) => {
      const [quick, general] = [copyResult, (value: unknown) => copyValue(value, sharingOwnDefaults())].map(
        // The text has a reference for each object that occurs a second time.
        (copy) => outcomeOf(() => encodeAnyValue([copy(root), copy(root)], {})),
      );
      expect({ ...quick, calls: [] }).toEqual({ ...general, calls: [] });
    }),
    propertyRuns(400),
  );
});

test("the result of a remote query has the text or the error of its copy", async () => {
  await fc.assert(
    fc.property(anyValue, ({ root }) => {
      const direct = outcomeOf(() => encodeResult(root));
      expect({ ...direct, calls: [] }).toEqual({
        ...outcomeOf(() => encodeValue(copyResult(root))),
        calls: [],
      });
    }),
    propertyRuns(),
  );
});

test("a getter in the result of a remote query runs once", () => {
  const rows = [1, 2].values();
  const page = {
    get rows() {
      return [...rows];
    },
  };
  expect(decodeValue(encodeResult(page))).toEqual({ rows: [1, 2] });
});

test("a proxy in the result of a remote query is asked only for its own fields", () => {
  const tally = new Proxy<Record<PropertyKey, number>>(
    { a: 1 },
    { get: (counts, key) => (counts[key] ??= 0) },
  );
  expect(decodeValue(encodeResult(tally))).toEqual({ a: 1 });
});

test("the copy that comes with a text is what decoding that text gives", async () => {
  await fc.assert(
    fc.property(anyValue, ({ root }) => {
      const quick = outcomeOf(() => encodeAnyValue(encodeAndCopy(root, {}).copy, { isStrict: true }));
      expect(quick).toEqual(outcomeOf(() => encodeAnyValue(decodeValue(encodeAnyValue(root, {})), {})));
    }),
    propertyRuns(300),
  );
});

test("an input is copied even if Object.prototype protects one of its keys", () => {
  // This is what `Object.freeze(Object.prototype)` does to each property.
  Object.defineProperty(Object.prototype, "toLocaleString", { writable: false });
  onTestFinished(() => void Object.defineProperty(Object.prototype, "toLocaleString", { writable: true }));
  expect(Object.entries(Object(encodeAndCopy({ toLocaleString: 1 }, {}).copy))).toEqual([
    ["toLocaleString", 1],
  ]);
});

test("an ordinary row takes the fast path", () => {
  const row = {
    name: "a",
    replicas: [1, 2],
    at: new Date(3),
    epoch: 4n,
    rack: undefined,
    more: { is: null },
  };
  expect(smallValueText(row, true)).toBe(encodeAnyValue(row, { isStrict: true }));
});
