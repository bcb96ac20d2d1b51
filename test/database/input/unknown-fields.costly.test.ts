// The fields that a schema is said to drop, compared with what its library really keeps.

import { type } from "arktype";
import * as fc from "fast-check";
import * as v from "valibot";
import { expect, test } from "vitest";
import { z } from "zod";
import * as mini from "zod/mini";
import { z as z3 } from "zod/v3";
import { type InputSchema, inputCodec } from "../../../src/database/input/input.js";
import { isObject } from "../../../src/database/protocol/values/object-kinds.js";
import { propertyRuns } from "../../support/property.js";

function droppedBy(schema: InputSchema, input: unknown): string[] {
  return [...(inputCodec("purge", schema).droppedFrom?.(input) ?? expect.fail())];
}

const PURGE = { scope: "tenant", before: 10 };
const unreachable = (): boolean => expect.fail("the check has run the program's code");
const ofZod = [
  z.object({ scope: z.literal("topic"), before: z.number() }),
  z.object({ scope: z.literal("tenant") }).refine(unreachable),
] as const;
const ofZod3 = [
  z3.object({ scope: z3.literal("topic"), before: z3.number() }),
  z3.object({ scope: z3.literal("tenant") }),
] as const;
const ofValibot = [
  v.object({ scope: v.literal("topic"), before: v.number() }),
  v.object({ scope: v.literal("tenant") }),
] as const;
const scoped = z.object({ scope: z.string() });
const endless = (): z.ZodType => z.union([scoped.extend({ next: z.lazy(endless).optional() }), scoped]);

test.each<[string, InputSchema]>([
  ["zod's discriminated union", z.discriminatedUnion("scope", ofZod)],
  ["zod's union", z.union(ofZod)],
  ["the first variant that fits", z.union([scoped, scoped.extend({ before: z.number() })])],
  [
    "a variant after one that lacks a field",
    z.union([ofZod[0].extend({ scope: z.string(), id: z.int() }), ofZod[1]]),
  ],
  [
    "a variant that an enumeration chooses",
    z.union([
      ofZod[0].extend({ scope: z.enum(["topic", "queue"]) }),
      z.object({ scope: z.enum(["tenant"]) }),
    ]),
  ],
  ["a pipe from anything", z.unknown().pipe(scoped)],
  ["a transform", scoped.transform(unreachable)],
  ["a schema without end", endless()],
  ["zod/mini", mini.union([mini.object({ scope: mini.string() }), mini.any()])],
  ["zod 3", z3.discriminatedUnion("scope", [...ofZod3]).refine(unreachable)],
  ["Valibot", v.pipe(v.variant("scope", ofValibot), v.check(unreachable))],
  [
    "a variant with Valibot's own checks",
    v.union([v.object({ scope: v.pipe(v.string(), v.minLength(1), v.description("whose")) }), v.any()]),
  ],
  [
    "a strict variant in an intersection",
    z
      .object({})
      .and(z.union([z.record(z.string(), z.number()), z.looseObject({ id: z.any() }), scoped.strict()])),
  ],
  ["a variant that trims", z.union([z.object({ scope: z.string().trim().toLowerCase() }), z.any()])],
  ["a variant that trims in Valibot", v.union([v.object({ scope: v.pipe(v.string(), v.trim()) }), v.any()])],
  [
    "a variant with constant defaults",
    z.union([scoped.extend({ limit: z.int().default(10), ids: z.array(z.int()).prefault([]) }), z.any()]),
  ],
  [
    "a variant whose tag has a default",
    z.discriminatedUnion("scope", [
      ofZod[0].extend({ scope: z.literal("topic").default("topic") }),
      ofZod[1],
    ]),
  ],
  ["ArkType", type({ scope: "'topic'", before: "number" }).or({ scope: "'tenant'" })],
])("a field is found that is dropped by %s", (_, schema) => {
  expect(droppedBy(schema, PURGE)).toEqual(["before"]);
});

test.each<[string, InputSchema]>([
  ["an intersection with a record", scoped.and(z.record(z.string(), z.unknown()))],
  ["a union with JSON", z.union([z.strictObject({ ref: z.string() }), z.json()])],
  ["a preprocess", z.preprocess(unreachable, scoped)],
  ["a variant that a refinement may choose", z.union([scoped.refine(unreachable), scoped.loose()])],
  ...Object.entries({
    "a default that is computed": z.object({ id: z.boolean().default(unreachable) }),
    "a refinement under a default": z.object({ scope: z.string().refine(unreachable).default("all") }),
    "a function that overwrites a value": z.object({ scope: z.any().overwrite(unreachable) }),
  }).map(([name, variant]): [string, InputSchema] => [
    `a variant after ${name}`,
    z.union([variant, z.any()]),
  ]),
  ["a preprocess of zod 3", z3.preprocess(unreachable, ofZod3[1])],
  ["a record of zod 3", ofZod3[1].and(z3.record(z3.unknown()))],
  ["a transform of Valibot", v.pipe(v.unknown(), v.transform(Object), ofValibot[1])],
  [
    "a variant that a check of Valibot may choose",
    v.union([v.object({ scope: v.pipe(v.string(), v.check(unreachable)) }), v.any()]),
  ],
  [
    "a variant whose tag has a fallback",
    z.union([ofZod[0].extend({ scope: z.literal("topic").catch("topic") }), ofZod[1]]),
  ],
  ["a record of Valibot", v.intersect([ofValibot[1], v.record(v.string(), v.unknown())])],
  ["an index signature of ArkType", type({ scope: "string", "[string]": "unknown" })],
  ["an unknown library", { "~standard": { version: 1, validate: () => ({ value: {} }) } }],
])("no field is found that may be kept by %s", (_, schema) => {
  expect(droppedBy(schema, PURGE)).toEqual([]);
});

test.each<[string, v.GenericSchema, string[]]>([
  ["tuple", v.tuple([v.string()]), ["range.1"]],
  ["looseTuple", v.looseTuple([v.string()]), []],
  ["tupleWithRest", v.tupleWithRest([v.string()], v.string()), []],
])("a surplus item is found only if Valibot's %s drops it", (_, range, dropped) => {
  expect(droppedBy(v.object({ range }), { range: ["a", "z"] })).toEqual(dropped);
});

test("a path names fields, but neither indexes nor keys", () => {
  const schema = z.object({
    all: z.record(z.string(), z.tuple([z.any(), z.map(z.string(), z.set(scoped))])),
  });
  const input = { all: { key: [PURGE, new Map([["key", new Set([PURGE])]])] } };
  expect(droppedBy(schema, input)).toEqual(["all.before"]);
});

/** Returns how often the check reads a field of the object that `around` puts into an input. */
function readsOfLeaf(schema: InputSchema, around: (leaf: object) => unknown): number {
  let reads = 0;
  const get = (): string => {
    reads += 1;
    return "leaf";
  };
  droppedBy(schema, around(Object.defineProperty({}, "scope", { get, enumerable: true })));
  return reads;
}

const tree: z.ZodType = z.lazy(() =>
  z.union([
    scoped.extend({ next: tree.optional() }),
    scoped.extend({ next: tree.optional(), id: z.int().optional() }),
  ]),
);
const nested = (depth: number, wrap: (inner: object) => object, leaf: object): object =>
  depth === 0 ? leaf : wrap(nested(depth - 1, wrap, leaf));

test.each<[string, (size: number) => number]>([
  [
    "the variants of a tagged union",
    (size) => {
      const tags = [...Array.from({ length: size }, String), "leaf"];
      return readsOfLeaf(z.union(tags.map((tag) => z.object({ scope: z.literal(tag) }))), (leaf) => leaf);
    },
  ],
  [
    "the depth of unions without a tag",
    (size) => readsOfLeaf(tree, (leaf) => nested(size, (next) => ({ scope: "inner", next }), leaf)),
  ],
  [
    "the paths that lead to it",
    (size) => readsOfLeaf(z.json(), (leaf) => nested(size, (inner) => ({ a: inner, b: inner }), leaf)),
  ],
])("the work for one object does not grow with %s", (_, readsAt) => {
  expect(readsAt(12)).toBe(readsAt(6));
});

/** A random schema, with inputs that it is likely to accept. */
interface Sample {
  readonly text: string;
  readonly schema: z.ZodType;
  readonly inputs: fc.Arbitrary<unknown>;
}

const NAMES = ["a", "b", "c"];
const scalars = fc.constantFrom<unknown>("x", "y", 1, 2);
const surplus = fc.dictionary(fc.constantFrom(...NAMES, "d"), fc.oneof(scalars, fc.record({ a: scalars })), {
  maxKeys: 2,
  noNullPrototype: true,
});
let callbackRuns = 0;

function counted<Result>(callback: (value: unknown) => Result): (value: unknown) => Result {
  return (value) => {
    callbackRuns += 1;
    return callback(value);
  };
}

const LEAVES: readonly Sample[] = [
  { text: "string", schema: z.string(), inputs: fc.constantFrom("x", "y") },
  { text: "min(2)", schema: z.number().min(2), inputs: fc.constant(2) },
  { text: "trim", schema: z.string().trim().min(1), inputs: fc.constantFrom("x", " ") },
  { text: "'x'", schema: z.literal("x"), inputs: fc.constant("x") },
  { text: "'y'", schema: z.literal("y"), inputs: fc.constant("y") },
  { text: "unknown", schema: z.unknown(), inputs: surplus },
  { text: "json", schema: z.json(), inputs: surplus },
];

type Wrap = (schema: z.ZodType) => z.ZodType;
const PLAIN_WRAPPERS: Record<string, Wrap> = {
  optional: (schema) => schema.optional(),
  nullable: (schema) => schema.nullable(),
  lazy: (schema) => z.lazy(() => schema),
  constantDefault: (schema) => schema.default("x"),
};
const WRAPPERS_WITH_CALLBACK: Record<string, Wrap> = {
  constantDefault: (schema) => schema.default([]),
  refine: (schema) => schema.refine(counted((value) => String(JSON.stringify(value)).length % 4 > 0)),
  transform: (schema) => schema.transform(counted((value) => value)),
  preprocess: (schema) =>
    z.preprocess(
      counted((value) => value),
      schema,
    ),
  default: (schema) => schema.default(() => counted(() => "x")(undefined)),
};

function objectOf(fields: Record<string, Sample>, mode: "object" | "strictObject" | "looseObject"): Sample {
  const each = <Value>(pick: (sample: Sample) => Value): Record<string, Value> =>
    Object.fromEntries(Object.entries(fields).map(([name, sample]) => [name, pick(sample)]));
  const declared = fc.record(each(({ inputs }) => inputs));
  return {
    text: `${mode}(${Object.entries(each(({ text }) => text)).join("; ")})`,
    schema: z[mode](each(({ schema }) => schema)),
    inputs: fc.tuple(surplus, declared).map(([more, own]) => ({ ...more, ...own })),
  };
}

function samples(wrappers: Record<string, Wrap>, depth: number): fc.Arbitrary<Sample> {
  if (depth === 0) return fc.constantFrom(...LEAVES);
  const inner = fc.oneof(samples(wrappers, 0), { weight: 2, arbitrary: samples(wrappers, depth - 1) });
  const modes = fc.constantFrom("object", "object", "object", "strictObject", "looseObject");
  const objects = fc
    .tuple(fc.dictionary(fc.constantFrom(...NAMES), inner, { maxKeys: 2 }), modes)
    .map(([fields, mode]) => objectOf(fields, mode));
  const pairs = fc.tuple(fc.oneof(objects, inner), fc.oneof(objects, inner));
  return fc.oneof(
    objects,
    pairs.map(([one, other]) => ({
      text: `union(${one.text}, ${other.text})`,
      schema: z.union([one.schema, other.schema]),
      inputs: fc.oneof(one.inputs, other.inputs),
    })),
    pairs.map(([one, other]) => ({
      text: `intersection(${one.text}, ${other.text})`,
      schema: z.intersection(one.schema, other.schema),
      inputs: fc
        .tuple(one.inputs, other.inputs)
        .map(([a, b]) => (Array.isArray(a) || !isObject(a) || !isObject(b) ? a : { ...a, ...b })),
    })),
    inner.map(({ text, schema, inputs }) => ({
      text: `array(${text})`,
      schema: z.array(schema),
      inputs: fc.array(inputs, { maxLength: 2 }),
    })),
    inner.map(({ text, schema, inputs }) => ({
      text: `record(${text})`,
      schema: z.record(z.string(), schema),
      inputs: fc.dictionary(fc.constantFrom(...NAMES), inputs, { maxKeys: 2, noNullPrototype: true }),
    })),
    fc
      .tuple(fc.oneof(objects, inner), fc.constantFrom(...Object.entries(wrappers)))
      .map(([sample, [name, wrap]]) => ({
        ...sample,
        text: `${name}(${sample.text})`,
        schema: wrap(sample.schema),
      })),
  );
}

/**
 * Returns the names of the fields that the input has, and the output lacks.
 * @param withContents whether the fields inside a missing one count too
 */
function missingIn(output: unknown, input: unknown, withContents = false): string[] {
  if (!isObject(input) || !isObject(output)) return [];
  return Object.entries(input).flatMap(([name, field]) =>
    name in output
      ? missingIn(Reflect.get(output, name), field, withContents)
      : [name, ...(withContents ? missingIn({}, field, true) : [])],
  );
}

/** Calls `compare` with the names of the fields that the check finds, the input, and zod's output. */
async function compareWithZod(
  wrappers: Record<string, Wrap>,
  compare: (found: Set<string>, input: unknown, output: unknown) => void,
): Promise<void> {
  const runs = propertyRuns();
  console.info(`random schemas: PROPERTY_SEED=${runs.seed}`);
  const cases = samples(wrappers, 3).chain(({ text, schema, inputs }) =>
    inputs.map((input) => ({ schema, input, [fc.toStringMethod]: () => `${text} ${JSON.stringify(input)}` })),
  );
  let withDroppedFields = 0;
  const property = fc.property(cases, ({ schema, input }) => {
    callbackRuns = 0;
    const found = droppedBy(schema, input).map((path) => path.split(".").at(-1) ?? "");
    expect(callbackRuns).toBe(0);
    const output = outputOf(schema, input);
    if (found.length > 0) withDroppedFields += 1;
    compare(new Set(found), input, output);
  });
  await fc.assert(property, runs);
  expect(withDroppedFields).toBeGreaterThan(runs.numRuns / 20);
}

/** Skips the case if zod refuses the input, or throws because it cannot merge an intersection. */
function outputOf(schema: z.ZodType, input: unknown): unknown {
  try {
    return schema.parse(input);
  } catch {
    return fc.pre(false);
  }
}

test("for a random schema without callbacks, the check finds exactly the fields that zod drops", async () => {
  await compareWithZod(PLAIN_WRAPPERS, (found, input, output) =>
    expect(found).toEqual(new Set(missingIn(output, input))),
  );
});

test("for a random schema with callbacks, the check runs none, and finds no field that zod keeps", async () => {
  await compareWithZod(WRAPPERS_WITH_CALLBACK, (found, input, output) =>
    expect([...found.difference(new Set(missingIn(output, input, true)))]).toEqual([]),
  );
});
