// A field that `expose.authorize` sets, and that the input's schema drops or a caller can replace.

import { create } from "@bufbuild/protobuf";
import { SourceContextSchema, UninterpretedOptionSchema } from "@bufbuild/protobuf/wkt";
import { Code } from "@connectrpc/connect";
import { type } from "arktype";
import * as v from "valibot";
import { expect, test, vi } from "vitest";
import { z } from "zod";
import { defineDatabase, defineMachine } from "../../../../src/index.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { startShop } from "../../client/shop.js";

const byId = z.object({ tenantId: z.string() });
const byName = z.object({ tenant: z.string() });
const SENT = { tenantId: "other", rows: [{ tenant: "sent" }], ofNewerClient: [{ at: new Date(0) }] };
const PART = { namePart: "a", isExtension: false };
const adding = (fields: object) => (input: object) => ({ input: { ...input, ...fields } });
const addTenant = adding({ tenant: "own" });

const CASES: Record<string, [verdict: "kept" | "dropped", schema: object, hook: (input: object) => unknown]> =
  {
    zod: ["dropped", byId, addTenant],
    valibot: ["dropped", v.object({ tenantId: v.string() }), addTenant],
    async: ["dropped", byId.refine(async () => true), addTenant],
    transformed: ["dropped", byId.transform(({ tenantId }) => tenantId), addTenant],
    sameValue: ["dropped", byId, adding({ tenant: "other" })],
    inPlace: ["dropped", byId, (input) => Reflect.set(input, "tenant", "own")],
    nested: ["dropped", z.object({ items: z.array(byId.partial()) }), adding({ items: [{ tenant: "own" }] })],
    protobuf: ["dropped", UninterpretedOptionSchema, addTenant],
    nestedProtobuf: ["dropped", UninterpretedOptionSchema, adding({ name: [{ ...PART, tenant: "own" }] })],
    union: ["dropped", z.union([byName.extend({ id: z.number() }), byId]), addTenant],
    copiedFirst: ["dropped", z.preprocess((input) => ({ ...Object(input) }), byId), addTenant],
    converted: ["kept", byName.transform(({ tenant }) => tenant.length), addTenant],
    known: ["kept", byName, addTenant],
    arktype: ["kept", type({ tenant: "string.upper" }), addTenant],
    unknownToArktype: ["dropped", type({ tenantId: "string" }), addTenant],
    loose: ["dropped", byId.loose(), addTenant],
    anything: ["dropped", z.unknown(), addTenant],
    first: ["dropped", byName, (input) => ({ input: { tenant: "own", ...input } })],
    firstButChecked: [
      "kept",
      byName,
      (input) => !("tenant" in input) && { input: { tenant: "own", ...input } },
    ],
    firstOfChosen: ["kept", byName, (input) => ({ input: { tenant: "own", rows: Object(input).rows } })],
    knownToLoose: ["kept", byName.loose(), addTenant],
    variant: ["kept", z.union([z.object({ id: z.number() }), byName]), addTenant],
    preprocessed: [
      "kept",
      z.preprocess((input) => ({ tenantId: `${Object(input).tenant}!` }), byId),
      addTenant,
    ],
    metadata: ["kept", z.object({ meta: z.unknown() }), adding({ meta: { tenant: "own" } })],
    knownProtobuf: ["kept", UninterpretedOptionSchema, adding({ identifierValue: "", name: [PART] })],
    renamed: ["kept", byName.transform(({ tenant }) => ({ tenantId: tenant })), addTenant],
    cloned: ["kept", byName, (input) => addTenant(structuredClone(input))],
    wrapped: ["kept", byName.extend({ data: byId }), (data) => addTenant({ data })],
    shifted: ["kept", z.object({ rows: z.array(z.object({})) }), adding({ rows: [{}, ...SENT.rows] })],
    misplaced: ["dropped", z.object({ rows: z.array(byName) }), adding({ tenant: "sent" })],
  };

const KINDS = {
  "a database": (definition: object) => defineDatabase(Object({ tables: {}, ...definition })),
  "a machine in memory": (definition: object) =>
    defineMachine(Object({ initial: () => ({}), ...definition })),
};

test.each(Object.entries(KINDS))(
  "%s refuses a call whose field has no effect, and warns once",
  async (_, define) => {
    const [apply, warn] = [vi.fn(), vi.fn()];
    const each = (make: (input: object) => unknown) =>
      Object(Object.fromEntries(Object.entries(CASES).map(([name, [, input]]) => [name, make(input)])));
    const { db } = await startShop({
      machine: Object(define({ commands: each((input) => ({ input, apply })), queries: each(() => apply) })),
      expose: {
        commands: Object(Object.keys(CASES)),
        queries: each((input) => ({ input })),
        dropsUnknownFields: true,
        authorize: ({ name, input }) => Object(CASES[name])[2](input),
      },
      logger: { ...SILENT, warn },
    });
    for (const [name, [verdict]] of Object.entries(CASES)) {
      apply.mockClear();
      const fails = verdict === "dropped";
      for (const calls of [db.commands, db.queries, db.commands]) {
        const call = Object(calls)[name](SENT);
        if (!fails) await call;
        else
          await expect(call, name).rejects.toMatchObject({
            code: Code.PermissionDenied,
            message: expect.stringContaining("tenant, but"),
          });
      }
      expect(apply, name).toHaveBeenCalledTimes(fails ? 0 : 3);
      const warned = warn.mock.calls
        .map(([{ call }]) => String(call))
        .filter((call) => call.endsWith(` ${name}`));
      expect(warned).toEqual(fails ? [`command ${name}`, `query ${name}`] : []);
    }
  },
);

/** Returns a command and a query that respond with their parsed input, behind a hook. */
async function echoes(
  input: object,
  hook: (input: object) => unknown = addTenant,
): Promise<((input: object | undefined) => Promise<unknown>)[]> {
  const apply = (_: unknown, parsed: unknown): unknown => parsed;
  const { db } = await startShop({
    machine: Object(KINDS["a database"]({ commands: { echo: { input, apply } }, queries: { echo: apply } })),
    expose: Object({
      commands: ["echo"],
      queries: { echo: { input } },
      dropsUnknownFields: true,
      authorize: (call: { input: object }) => hook(call.input),
    }),
    logger: SILENT,
  });
  return [Object(db.commands).echo, Object(db.queries).echo];
}

test("a schema that runs again changes a value in place only once", async () => {
  const at = z.date().transform((date) => date.setTime(date.getTime() + 1));
  for (const echo of await echoes(z.union([z.object({ id: z.number() }), byName.extend({ at })])))
    expect(await echo({ at: new Date(0) })).toMatchObject({ at: 1 });
});

test.for<[string, (isUnused: (code: number) => boolean) => object]>([
  ["an object", (check) => byName.extend({ code: z.number().refine(check) })],
  [
    "a transform",
    (check) => byName.extend({ code: z.number().refine(check) }).transform(({ code }) => ({ code })),
  ],
  ["an intersection", (check) => byName.and(z.object({ code: z.number().refine(check) }))],
  [
    "a union",
    (check) =>
      z.union([byName.extend({ id: z.number() }), byName.extend({ code: z.number().refine(check) })]),
  ],
  ["Valibot", (check) => v.object({ tenant: v.string(), code: v.pipe(v.number(), v.check(check)) })],
  ["ArkType", (check) => type({ tenant: "string", code: type.number.narrow(check) })],
])("a correct hook and its schema run once for each call: %s", async ([, schemaOf]) => {
  const [check, hook] = [vi.fn(() => true), vi.fn(addTenant)];
  for (const echo of await echoes(schemaOf(check), hook))
    expect(await echo({ code: 7 })).toMatchObject({ code: 7 });
  expect([check.mock.calls.length, hook.mock.calls.length]).toEqual([2, 2]);
});

test.for([[undefined], [{}]])(
  "a field before the input %j is refused, also once a caller sends it",
  async ([sent]) => {
    for (const echo of await echoes(byName, (input) => ({ input: { tenant: "own", ...input } })))
      for (const input of [sent, { tenant: "other" }])
        await expect(echo(input)).rejects.toThrow("put it after ...input");
  },
);

test.for<[string, (row: object) => object, (input: object) => object]>([
  ["an object", (row) => ({ row }), (input) => ({ row: { tenant: "own", ...Object(input).row } })],
  [
    "an array",
    (row) => ({ rows: [row] }),
    (input) => ({ rows: Object(input).rows.map((row: object) => ({ tenant: "own", ...row })) }),
  ],
])("a field before the caller's is refused in %s of the input", async ([, inputOf, complete]) => {
  const schema = z.object({ row: byName, rows: z.array(byName) }).partial();
  for (const echo of await echoes(schema, (input) => ({ input: complete(input) })))
    for (const row of [{ id: 1 }, { id: 1, tenant: "other" }])
      await expect(echo(inputOf(row))).rejects.toThrow(/field rows?\.(0\.)?tenant, but a caller/);
});

test.for<[string, (input: { id?: number; limit?: number }) => object]>([
  ["picks them", ({ id, limit }) => ({ tenant: "own", limit, id })],
  ["has a default parameter", ({ id, limit = 50 }) => ({ tenant: "own", limit, id })],
  ["falls back to a default", (input) => ({ ...input, limit: input.limit ?? 50, tenant: "own" })],
])("callers may send and omit optional fields if the hook %s", async ([, complete]) => {
  const schema = byName.extend({ id: z.number().optional(), limit: z.number().optional() });
  for (const echo of await echoes(schema, (input) => ({ input: complete(input) })))
    for (const input of [{ id: 1 }, {}, { id: 1, limit: 3 }])
      expect(await echo(input)).toMatchObject({ ...input, tenant: "own" });
});

test("a field before a protobuf message is refused, although the message has an empty one", async () => {
  const hook = (input: object) => ({ input: { fileName: "own", ...input } });
  for (const echo of await echoes(SourceContextSchema, hook))
    for (const input of [{}, { fileName: "other" }])
      await expect(echo(create(SourceContextSchema, input))).rejects.toThrow("put it after ...input");
});

test("a correct hook is asked about an empty input only once more", async () => {
  const hook = vi.fn(addTenant);
  const [echo] = await echoes(byName, hook);
  for (const input of [{}, undefined, {}]) expect(await echo?.(input)).toEqual({ tenant: "own" });
  expect(hook).toHaveBeenCalledTimes(4);
});

// Vitest fails the run at an unhandled rejection, which would end a real process.
test("two asynchronous checks may throw when they see a value again", async () => {
  const onlyOnce = () => {
    const unused = new Set([0, 1]);
    return async (code: number) => unused.delete(code) || Promise.reject(new Error("the code is used up"));
  };
  const calls = await echoes(byName.extend({ code: z.number().refine(onlyOnce()).refine(onlyOnce()) }));
  for (const [code, echo] of calls.entries()) expect(await echo({ code })).toMatchObject({ code });
});

test("a refused call does not affect later ones", async () => {
  const input = z.object({ items: z.array(z.object({})) });
  const lowerCase = (sent: object) => ({ input: JSON.parse(JSON.stringify(sent).toLowerCase()) });
  for (const echo of await echoes(input, lowerCase)) {
    await expect(echo({ items: [{ NOTE: 1 }] })).rejects.toMatchObject({ code: Code.PermissionDenied });
    expect(await echo({ items: [{ note: 1 }] })).toEqual({ items: [{}] });
  }
});
