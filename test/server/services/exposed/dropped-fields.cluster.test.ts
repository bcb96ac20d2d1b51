// A field that `expose.authorize` sets, and that the input's schema drops.

import { UninterpretedOptionSchema } from "@bufbuild/protobuf/wkt";
import { Code } from "@connectrpc/connect";
import { type } from "arktype";
import * as v from "valibot";
import { expect, test, vi } from "vitest";
import { z } from "zod";
import { defineDatabase } from "../../../../src/index.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { startShop } from "../../../client/database/shop.js";

const byId = z.object({ tenantId: z.string() });
const byName = z.object({ tenant: z.string() });
const SENT = { tenantId: "other", rows: [{ tenant: "sent" }], ofNewerClient: [{ at: new Date(0) }] };
const PART = { namePart: "a", isExtension: false };
const adding = (fields: object) => (input: object) => ({ input: { ...input, ...fields } });
const addTenant = adding({ tenant: "own" });

const CASES: Record<
  string,
  [verdict: "kept" | "unclear" | "dropped", schema: object, hook: (input: object) => unknown]
> = {
  zod: ["dropped", byId, addTenant],
  valibot: ["dropped", v.object({ tenantId: v.string() }), addTenant],
  async: ["dropped", byId.refine(async () => true), addTenant],
  transformed: ["dropped", byId.transform(({ tenantId }) => tenantId), addTenant],
  sameValue: ["dropped", byId, adding({ tenant: "other" })],
  inPlace: ["dropped", byId, (input) => Reflect.set(input, "tenant", "own")],
  nested: ["dropped", z.object({ items: z.array(byId.partial()) }), adding({ items: [{ tenant: "own" }] })],
  protobuf: ["dropped", UninterpretedOptionSchema, addTenant],
  nestedProtobuf: ["dropped", UninterpretedOptionSchema, adding({ name: [{ ...PART, tenant: "own" }] })],
  copiedFirst: ["unclear", z.preprocess((input) => ({ ...Object(input) }), byId), addTenant],
  converted: ["unclear", byName.transform(({ tenant }) => tenant.length), addTenant],
  known: ["kept", byName, addTenant],
  arktype: ["kept", type({ tenant: "string.upper" }), addTenant],
  unknownToArktype: ["kept", type({ tenantId: "string" }), addTenant],
  loose: ["kept", byId.loose(), addTenant],
  knownProtobuf: ["kept", UninterpretedOptionSchema, adding({ identifierValue: "", name: [PART] })],
  renamed: ["kept", byName.transform(({ tenant }) => ({ tenantId: tenant })), addTenant],
  cloned: ["kept", byName, (input) => addTenant(structuredClone(input))],
  wrapped: ["kept", byName.extend({ data: byId }), (data) => addTenant({ data })],
  shifted: ["kept", z.object({ rows: z.array(z.object({})) }), adding({ rows: [{}, ...SENT.rows] })],
  misplaced: ["dropped", z.object({ rows: z.array(byName) }), adding({ tenant: "sent" })],
};

test.each([true, false])(
  "with strict: %s, a dropped field causes one warning, and fails only a strict call",
  async (strict) => {
    const [apply, warn] = [vi.fn(), vi.fn()];
    const each = (define: (input: object) => unknown) =>
      Object(Object.fromEntries(Object.entries(CASES).map(([name, [, input]]) => [name, define(input)])));
    const definition = {
      tables: {},
      commands: each((input) => ({ input, apply })),
      queries: each(() => apply),
    };
    const { db } = await startShop({
      machine: Object(defineDatabase({ ...(strict && { strict }), ...definition })),
      expose: {
        commands: Object(Object.keys(CASES)),
        queries: each((input) => ({ input })),
        authorize: ({ name, input }) => Object(CASES[name])[2](input),
      },
      logger: { ...SILENT, warn },
    });
    for (const [name, [verdict]] of Object.entries(CASES)) {
      apply.mockClear();
      const fails = strict && verdict === "dropped";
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
      expect(warned).toEqual(verdict === "kept" ? [] : [`command ${name}`, `query ${name}`]);
    }
  },
);

/** Returns a command and a query that respond with their parsed input, behind a hook. */
async function echoes(
  strict: boolean,
  input: z.ZodType,
  hook = addTenant,
): Promise<((input: object) => Promise<unknown>)[]> {
  const apply = (_: unknown, parsed: unknown): unknown => parsed;
  const definition = { strict, tables: {}, commands: { echo: { input, apply } }, queries: { echo: apply } };
  const { db } = await startShop({
    machine: Object(defineDatabase(definition)),
    expose: Object({
      commands: ["echo"],
      queries: { echo: { input } },
      authorize: (call: { input: object }) => hook(call.input),
    }),
    logger: SILENT,
  });
  return [Object(db.commands).echo, Object(db.queries).echo];
}

test.each([true, false])("with strict: %s, a schema changes a value in place only once", async (strict) => {
  const at = z.date().transform((date) => date.setTime(date.getTime() + 1));
  for (const echo of await echoes(strict, byName.extend({ at })))
    expect(await echo({ at: new Date(0) })).toMatchObject({ at: 1 });
});

test("without strict, a schema may accept each value only once", async () => {
  const unused = new Set([0, 1]);
  const calls = await echoes(
    false,
    byName.extend({ code: z.number().refine((code) => unused.delete(code)) }),
  );
  for (const [code, echo] of calls.entries()) expect(await echo({ code })).toMatchObject({ code });
});

// Vitest fails the run at an unhandled rejection, which would end a real process.
test("without strict, two asynchronous checks may throw when they see a value again", async () => {
  const onlyOnce = () => {
    const unused = new Set([0, 1]);
    return async (code: number) => unused.delete(code) || Promise.reject(new Error("the code is used up"));
  };
  const calls = await echoes(
    false,
    byName.extend({ code: z.number().refine(onlyOnce()).refine(onlyOnce()) }),
  );
  for (const [code, echo] of calls.entries()) expect(await echo({ code })).toMatchObject({ code });
});

test("a refused call does not affect later ones", async () => {
  const input = z.object({ items: z.array(z.object({})) });
  const lowerCase = (sent: object) => ({ input: JSON.parse(JSON.stringify(sent).toLowerCase()) });
  for (const echo of await echoes(true, input, lowerCase)) {
    await expect(echo({ items: [{ NOTE: 1 }] })).rejects.toMatchObject({ code: Code.PermissionDenied });
    expect(await echo({ items: [{ note: 1 }] })).toEqual({ items: [{}] });
  }
});
