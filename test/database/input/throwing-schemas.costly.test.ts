// Tests that a callback of a schema that throws fails only its call, in each library. Vitest fails the run at an unhandled
// rejection, which would end a real process.

import { type } from "arktype";
import * as v from "valibot";
import { describe, expect, test, vi } from "vitest";
import { z } from "zod";
import * as mini from "zod/mini";
import { z as z3 } from "zod/v3";
import { defineDatabase, defineDurableMachine } from "../../../src/database/index.js";
import { inputCodec } from "../../../src/database/input/input.js";
import type { StandardSchema } from "../../../src/database/input/standard-schema.js";
import { readArgument } from "../../../src/database/server/exposed/remote-input.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { testCluster } from "../../../src/testing.js";

type Callback = (text: string) => string;
type Shape = "object" | "array" | "tuple" | "record" | "map" | "union" | "intersection" | "nested";
/** Each shape passes the two texts of its input to the callback. */
type Shapes = Partial<Record<Shape, StandardSchema>>;

const INPUTS: Record<Shape, (a: string, b: string) => unknown> = {
  object: (a, b) => ({ a, b }),
  array: (a, b) => [a, b],
  tuple: (a, b) => [a, b],
  record: (a, b) => ({ a, b }),
  map: (a, b) => new Map(Object.entries({ a, b })),
  union: (a, b) => ({ a, b }),
  intersection: (a, b) => ({ a, b }),
  nested: (a, b) => ({ a: [{ a }], b: [{ a: b }] }),
};

const zod3 = (field: z3.ZodTypeAny): Shapes => ({
  object: z3.object({ a: field, b: field }),
  array: z3.array(field),
  tuple: z3.tuple([field, field]),
  record: z3.record(field),
  map: z3.map(z3.string(), field),
  union: z3.union([z3.object({ a: field, b: field }), z3.record(field)]),
  intersection: z3.intersection(z3.object({ a: field }), z3.object({ b: field })),
  nested: z3.record(z3.array(z3.lazy(() => z3.object({ a: field.optional() })))),
});

const zod4 = (library: typeof mini, field: z.core.$ZodType): Shapes => ({
  object: library.object({ a: field, b: field }),
  array: library.array(field),
  tuple: library.tuple([field, field]),
  record: library.record(library.string(), field),
  map: library.map(library.string(), field),
  union: library.union([library.object({ a: field, b: field }), library.record(library.string(), field)]),
  intersection: library.intersection(library.object({ a: field }), library.object({ b: field })),
  nested: library.record(
    library.string(),
    library.array(library.lazy(() => library.object({ a: library.optional(field) }))),
  ),
});

const classic = (field: z.ZodType): Shapes => zod4(Object(z), field);

const valibot = (field: v.GenericSchema): Shapes => ({
  object: v.object({ a: field, b: field }),
  array: v.array(field),
  tuple: v.tuple([field, field]),
  record: v.record(v.string(), field),
  map: v.map(v.string(), field),
  union: v.union([v.object({ a: field, b: field }), v.record(v.string(), field)]),
  intersection: v.intersect([v.object({ a: field }), v.object({ b: field })]),
  nested: v.record(v.string(), v.array(v.lazy(() => v.object({ a: v.optional(field) })))),
});

const arkType = (field: type.Any): Shapes => ({
  object: type({ a: field, b: field }),
  array: field.array(),
  tuple: type([field, field]),
  record: type({ "[string]": field }),
  union: type({ a: field, b: field }).or("number"),
  intersection: type({ a: field }).and({ b: field }),
  nested: type({ "[string]": type({ "a?": field }).array() }),
});

/** Replaces each standard method by one that calls it, as a program may do for logging. */
function replaced(shapes: Shapes): Shapes {
  for (const schema of Object.values(shapes)) {
    const standard = schema["~standard"];
    Object.assign(schema, {
      "~standard": { ...standard, validate: (value: unknown) => standard.validate(value) },
    });
  }
  return shapes;
}

/** The first callback throws at once, and the second after a transform, which zod/mini can make asynchronous. */
const twoSteps = (run: Callback) =>
  mini.pipe(
    mini.pipe(
      mini.string(),
      mini.transform((text) => (text === "worse" ? run(text) : text)),
    ),
    mini.transform(run),
  );

const LIBRARIES: [string, (run: Callback) => Shapes][] = [
  ["a transform of zod 3", (run) => zod3(z3.string().transform(run))],
  ["a refinement of zod 3", (run) => zod3(z3.string().refine(run))],
  ["a preprocessor of zod 3", (run) => zod3(z3.preprocess((text) => run(String(text)), z3.string()))],
  ["zod 3 with a replaced standard method", (run) => replaced(zod3(z3.string().transform(run)))],
  ["a transform of zod 4", (run) => classic(z.string().transform(run))],
  ["a refinement of zod 4", (run) => classic(z.string().refine(run))],
  ["an overwrite of zod 4", (run) => classic(z.string().overwrite(run))],
  ["two transforms of zod/mini", (run) => zod4(mini, twoSteps(run))],
  ["a refinement of zod/mini", (run) => zod4(mini, mini.string().check(mini.refine(run)))],
  ["zod/mini with a replaced standard method", (run) => replaced(zod4(mini, twoSteps(run)))],
  ["a transform of Valibot", (run) => valibot(v.pipe(v.string(), v.transform(run)))],
  [
    "a check of Valibot",
    (run) =>
      valibot(
        v.pipe(
          v.string(),
          v.check((text) => run(text) !== ""),
        ),
      ),
  ],
  ["a morph of ArkType", (run) => arkType(type("string").pipe(run))],
  ["a predicate of ArkType", (run) => arkType(type("string").narrow((text) => run(text) !== ""))],
];

const ZODS_OWN_MESSAGE = "Synchronous parse encountered promise.";
const BAD_TEXTS = [
  ["good", "bad"],
  ["bad", "bad"],
  ["bad", "worse"],
  ["encountered", "bad"],
  [ZODS_OWN_MESSAGE, "bad"],
] as const;

function requireGood(text: string): string {
  if (text !== "good") throw new Error(text);
  return text;
}

describe.each(LIBRARIES)("%s", (_, shapesOf) => {
  const cases = Object.entries(shapesOf(requireGood)).map(([shape, input]) => ({
    shape,
    input,
    inputOf: INPUTS[shape as Shape],
  }));

  test("an exception fails only its command", async () => {
    const commands = Object.fromEntries(
      cases.map(({ shape, input }) => [shape, { input, apply: () => "saved" }]),
    );
    const definition = { tables: {}, commands };
    for (const machine of [defineDatabase(definition), defineDurableMachine(definition)]) {
      await using cluster = await testCluster({ machine, size: 1, logger: SILENT });
      for (const { shape, inputOf } of cases) {
        const send = Object(cluster.node(1).commands)[shape];
        for (const [a, b] of BAD_TEXTS)
          await expect(send(inputOf(a, b)), `${shape} of ${a}, ${b}`).rejects.toThrow(
            /bad|worse|encountered/,
          );
        expect(await send(inputOf("good", "good")), shape).toBe("saved");
      }
    }
  });

  test("an exception fails only its query or view, and the schema stays synchronous", async () => {
    for (const { shape, input, inputOf } of cases) {
      const schema = inputCodec(shape, input);
      for (const [a, b] of BAD_TEXTS) {
        const argument = readArgument("query", shape, { schema, message: undefined }, inputOf(a, b));
        await expect(argument, `${shape} of ${a}, ${b}`).rejects.toThrow(/bad|worse|encountered/);
      }
      expect(schema.encode(inputOf("good", "good")), shape).toBeTypeOf("string");
    }
  });
});

test("a callback of zod 3 that throws runs once", async () => {
  const run = vi.fn(requireGood);
  await expect(inputCodec("save", z3.string().transform(run)).encode("bad")).rejects.toThrow("bad");
  expect(run).toHaveBeenCalledTimes(1);
});

test.each<[string, (run: (text: string) => Promise<string>) => z3.ZodTypeAny]>([
  ["transform", (run) => z3.string().transform(run)],
  ["refinement", (run) => z3.string().refine(run)],
])("an asynchronous %s of zod 3 runs twice only for the first input", async (_, schemaOf) => {
  const run = vi.fn(async (text: string) => requireGood(text));
  const schema = schemaOf(run);
  for (const name of ["one", "other"]) expect(await inputCodec(name, schema).encode("good")).toBe('"good"');
  await expect(inputCodec("one", schema).encode("bad")).rejects.toThrow("bad");
  await expect(inputCodec("one", schema).encode(1)).rejects.toThrow("Expected string");
  expect(run).toHaveBeenCalledTimes(4);
});

test("a schema of zod 3 validates with the standard method that has replaced its own", () => {
  const schema = Object.assign(z3.any(), { "~standard": z3.object({ a: z3.string() })["~standard"] });
  expect(() => inputCodec("save", schema).encode({ a: 1 })).toThrow("a: Expected string");
});

test("a part without a callback, which the program may use itself, is left as it was", () => {
  const line = z.object({ name: z.string().max(10) });
  const internalsOf = (): unknown[] => [line, line.shape.name].map(({ _zod }) => _zod.run);
  // zod replaces some of its own functions at the first parse.
  line.parse({ name: "a" });
  const before = internalsOf();
  const input = z.object({ lines: z.array(line), note: z.string().refine(requireGood) });
  expect(inputCodec("order", input).encode({ lines: [{ name: "a" }], note: "good" })).toBeTypeOf("string");
  expect(internalsOf()).toEqual(before);
});

const miniTransform = <Output>(transform: (text: string) => Output) =>
  mini.pipe(mini.string(), mini.transform(transform));
const parseLater = async (text: string): Promise<unknown> => JSON.parse(text);

test.each<[string, StandardSchema<string, unknown>]>([
  ["a transform", z.string().transform(async (text) => JSON.parse(text))],
  ["a refinement", z.string().refine(async (text) => JSON.parse(text))],
  [
    "each of two refinements",
    z
      .string()
      .refine(parseLater)
      .superRefine(async (text) => JSON.parse(text)),
  ],
  [
    "each of two refinements after a wait",
    z
      .string()
      .transform(async (text) => text)
      .refine(parseLater)
      .refine(parseLater),
  ],
  [
    "each of two refinements of zod/mini",
    mini.string().check(mini.refine(parseLater), mini.refine(parseLater)),
  ],
  ["a refinement of zod/mini", mini.string().check(mini.refine(async (text) => JSON.parse(text)))],
  ["a transform of zod/mini", miniTransform(parseLater)],
  ["a transform of zod/mini that is not declared async", miniTransform((text) => parseLater(text))],
  [
    "a transform of zod/mini after a wait",
    mini.pipe(
      miniTransform(async (text) => text),
      miniTransform(parseLater),
    ),
  ],
  ["a check inside a lazy schema", z.lazy(() => z.string().superRefine(async (text) => JSON.parse(text)))],
  ["a check of a compiled schema", z.compile(z.string().superRefine(async (text) => JSON.parse(text)))],
  [
    "a dropped option of a union",
    z.preprocess(
      (text: string) => [text, text],
      z.tuple([z.union([z.string().refine(parseLater), z.string()]), z.string().refine(parseLater)]),
    ),
  ],
  [
    "the first of two throwing fields",
    z.preprocess(
      (text: string) => ({ first: text, second: text }),
      z.object({
        first: z.string().refine(parseLater),
        second: z.string().transform((text) => JSON.parse(text)),
      }),
    ),
  ],
  [
    "the first of two throwing checks",
    z
      .string()
      .refine(parseLater)
      .refine((text) => JSON.parse(text)),
  ],
  ["a codec", z.codec(z.string(), z.unknown(), { decode: parseLater, encode: String })],
  [
    "a refinement deep inside an object",
    z.preprocess(
      (text: string) => ({ rows: [text] }),
      z.object({ rows: z.array(z.string().refine(parseLater)).optional() }),
    ),
  ],
])("%s that throws asynchronously fails only its call", async (_, input) => {
  const commands = { save: { input, apply: () => "saved" } };
  for (const machine of [
    defineDatabase({ tables: {}, commands }),
    defineDurableMachine({ tables: {}, commands }),
  ]) {
    await using cluster = await testCluster({ machine, logger: SILENT });
    const caller = cluster.node(((await cluster.leader()).id % 3n) + 1n);
    await expect(caller.commands.save("{ not JSON")).rejects.toThrow("JSON");
    expect(await caller.commands.save("{}")).toBe("saved");
  }
});
