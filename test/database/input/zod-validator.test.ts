// Compares the input that a command stores with the result of zod's own `parseAsync`, on random schemas.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import * as classic from "zod";
import * as mini from "zod/mini";
import { inputCodec } from "../../../src/database/input/input.js";
import { decodeValue } from "../../../src/database/protocol/values/plain-data.js";

type Schema = mini.core.$ZodType;

/** A schema and an input that has its shape. `build` makes a new schema each time, because validation adds guards to it. */
interface Case {
  readonly text: string;
  readonly input: unknown;
  build(): Schema;
}

const later = <T>(isAsync: boolean, value: T): T | Promise<T> => (isAsync ? Promise.resolve(value) : value);

function casesOf(transform: (callback: (value: unknown) => unknown) => Schema): fc.Arbitrary<Case> {
  const wrap = (name: string, inner: Case, build: (schema: Schema) => Schema, input = inner.input): Case => ({
    text: `${name}(${inner.text})`,
    input,
    build: () => build(inner.build()),
  });
  const { any } = fc.letrec<{ any: Case }>((tie) => ({
    any: fc.oneof(
      { maxDepth: 4 },
      fc.constant<Case>({ text: "string", input: "a", build: () => mini.string() }),
      fc.tuple(fc.boolean(), fc.boolean()).map(([isAsync, passes]) => ({
        text: `refine[async ${isAsync}, passes ${passes}]`,
        input: "a",
        build: () => mini.string().check(mini.refine(() => later(isAsync, passes))),
      })),
      fc.tuple(tie("any"), fc.boolean(), fc.nat(9)).map(([inner, isAsync, tag]) =>
        wrap(`transform[async ${isAsync}, ${tag}]`, inner, (schema) =>
          mini.pipe(
            schema,
            transform((value) => later(isAsync, [tag, value])),
          ),
        ),
      ),
      tie("any").map((inner) => wrap("array", inner, (schema) => mini.array(schema), [inner.input])),
      tie("any").map((inner) => wrap("catch", inner, (schema) => mini.catch(schema, "caught"))),
      tie("any").map((inner) => wrap("lazy", inner, (schema) => mini.lazy(() => schema))),
      fc.tuple(tie("any"), tie("any")).map(([a, b]) => ({
        text: `object(${a.text}, ${b.text})`,
        input: { a: a.input, b: b.input },
        build: () => mini.object({ a: a.build(), b: b.build() }),
      })),
      {
        weight: 4,
        arbitrary: fc.tuple(tie("any"), tie("any"), fc.boolean()).map(([a, b, fitsFirst]) => ({
          text: `union(${a.text}, ${b.text})`,
          input: fitsFirst ? a.input : b.input,
          build: () => mini.union([a.build(), b.build()]),
        })),
      },
    ),
  }));
  return any;
}

test.each([
  ["zod/mini", mini.transform],
  ["zod", classic.transform],
])("with the transforms of %s, a command gets what parseAsync returns", async (_, transform) => {
  const agrees = fc.asyncProperty(casesOf(transform), async ({ text, input, build }) => {
    const expected = await mini.safeParseAsync(build(), input);
    const stored = await Promise.try(() => inputCodec("save", build()).encode(input)).then(
      (payload) => decodeValue(String(payload)),
      (error) => error.code,
    );
    expect(stored, text).toEqual(expected.success ? expected.data : "invalidArgument");
  });
  await fc.assert(agrees, { seed: 1, numRuns: 1_000 });
});
