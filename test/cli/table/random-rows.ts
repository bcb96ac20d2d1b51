// Random keys and values of every kind that a table can hold.

import * as fc from "fast-check";

const text = fc.oneof(
  fc.string({ unit: "binary", maxLength: 8 }),
  fc.constantFrom("$", "__proto__", "\\n\u009b\u202e"),
);
const part = fc.oneof(
  text,
  fc.double({ noNaN: true }).map((number) => number + 0),
  fc.bigInt({ min: -(2n ** 64n), max: 2n ** 64n - 1n }),
);
export const anyValue = fc.anything({
  key: text,
  values: [
    part,
    fc.constantFrom(undefined, null, true, -0, Number.NaN, 2 ** 60, Buffer.of(255), Uint8Array.of(1)),
    fc.date(),
  ],
  withMap: true,
  withSet: true,
  withNullPrototype: true,
});
export const anyKey = fc.oneof(part, fc.array(part, { maxLength: 3 }));
