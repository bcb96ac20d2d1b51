// A release adds the field `before` to a command, and its nodes call that command while an older release leads.

import { create, createFileRegistry, type DescMessage } from "@bufbuild/protobuf";
import { FieldDescriptorProto_Type, FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";
import { type } from "arktype";
import * as v from "valibot";
import { expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import * as mini from "zod/mini";
import { z as z3 } from "zod/v3";
import type { InputSchema } from "../../../src/database/input/input.js";
import { defineDatabase } from "../../../src/index.js";
import { testCluster } from "../../../src/testing.js";

/** Returns the schema of the new release or of the old one. */
type Release = (isNew: boolean) => InputSchema;
type Send = (input: unknown) => Promise<unknown>;

/** The command returns its input. One follower runs the new release. */
async function rollOut(old: InputSchema, next: InputSchema) {
  const machineOf = (input: InputSchema) =>
    defineDatabase({ tables: {}, commands: { purge: { input, apply: (_, parsed) => parsed } } });
  const cluster = await testCluster({ seed: 1, upgradeFrom: machineOf(old), machine: machineOf(next) });
  onTestFinished(() => cluster.close());
  const leader = await cluster.leader();
  const upgraded = await cluster.upgrade((leader.id % 3n) + 1n);
  const follower = cluster.node((upgraded.id % 3n) + 1n);
  const [fromLeader, fromOld, fromNew] = [leader, follower, upgraded].map(
    ({ commands }): Send => Object(commands).purge,
  );
  return {
    fromLeader: fromLeader ?? expect.fail(),
    fromOld: fromOld ?? expect.fail(),
    fromNew: fromNew ?? expect.fail(),
    finish: () => cluster.run(leader.raft.transferLeadership(upgraded.id)),
  };
}

const ofZod = (isNew: boolean) =>
  z.object({ tenant: z.string(), ...(isNew && { before: z.number().optional() }) });
const ofZod3 = (isNew: boolean) =>
  z3.object({ tenant: z3.string(), ...(isNew && { before: z3.number().optional() }) });
const ofValibot = (isNew: boolean): v.GenericSchema =>
  isNew ? v.object({ tenant: v.string(), before: v.optional(v.number()) }) : v.object({ tenant: v.string() });
const ofArkType = (isNew: boolean) =>
  isNew ? type({ tenant: "string", "before?": "number" }) : type({ tenant: "string" });

function nestedInValibot(isNew: boolean): InputSchema {
  const purge = v.pipe(ofValibot(isNew), v.readonly());
  return v.object({ all: v.array(purge) });
}

function ofProtobuf(isNew: boolean, name: "Purge" | "Purges" = "Purge", reservesBefore = false): DescMessage {
  const { STRING, INT32, MESSAGE } = FieldDescriptorProto_Type;
  const field = [
    { name: "tenant", number: 1, type: STRING },
    ...(isNew ? [{ name: "before", number: 2, type: INT32 }] : []),
  ];
  const messageType = [
    { name: "Purge", field, reservedRange: reservesBefore ? [{ start: 2, end: 3 }] : [] },
    { name: "Purges", field: [{ name: "all", number: 1, type: MESSAGE, typeName: ".Purge", label: 3 }] },
  ];
  const file = create(FileDescriptorProtoSchema, { name: "purge.proto", syntax: "proto3", messageType });
  return createFileRegistry(file, () => undefined).getMessage(name) ?? expect.fail();
}

const top = (purge: object): unknown => purge;
const inArray = (purge: object): unknown => [purge];
const inField = (purge: object): unknown => ({ all: [purge] });

test.each<[string, Release, (purge: object) => unknown]>([
  ["zod", ofZod, top],
  ["zod, strict", (isNew) => ofZod(isNew).strict(), top],
  ["zod, in an array", (isNew) => z.array(ofZod(isNew)), inArray],
  [
    "zod, behind a date in a tuple",
    (isNew) => z.tuple([z.date(), ofZod(isNew)]),
    (purge) => [new Date(0), purge],
  ],
  ["zod, in a map", (isNew) => z.map(z.string(), ofZod(isNew)), (purge) => new Map([["a", purge]])],
  ["zod, in a record", (isNew) => z.record(z.string(), z.array(ofZod(isNew).nullable())), inField],
  [
    "zod, lazy and transformed",
    (isNew) => z.lazy(() => z.union([z.string(), ofZod(isNew)])).transform((each) => each),
    top,
  ],
  [
    "zod, in a union whose other variant has the field",
    (isNew) => z.union([ofZod(true).extend({ topic: z.string() }), ofZod(isNew)]),
    top,
  ],
  [
    "zod/mini",
    (isNew) => mini.object({ tenant: mini.string(), ...(isNew && { before: mini.optional(mini.number()) }) }),
    top,
  ],
  [
    "zod 3, refined and nested",
    (isNew) => z3.object({ all: z3.array(ofZod3(isNew).refine(() => true)).optional() }),
    inField,
  ],
  ["Valibot, piped and nested", nestedInValibot, inField],
  ["ArkType", ofArkType, top],
  [
    "ArkType, nested beside a date",
    (isNew) => type({ all: ofArkType(isNew).array(), "at?": "Date" }),
    inField,
  ],
  ["protobuf", ofProtobuf, top],
  ["protobuf, nested", (isNew) => ofProtobuf(isNew, "Purges"), inField],
])("a call with a new field waits for a leader that knows it (%s)", async (name, release, wrap) => {
  const { fromLeader, fromOld, fromNew, finish } = await rollOut(release(false), release(true));
  const surplus = name.includes("strict") ? {} : { note: "of no release", before: undefined };
  for (const send of [fromLeader, fromOld, fromNew]) await send(wrap({ tenant: "a", ...surplus }));
  const input = wrap({ tenant: "a", ...surplus, before: 10 });
  await expect(fromNew(input)).rejects.toMatchObject({
    code: "proposalDropped",
    outcome: "notApplied",
    message: expect.stringMatching(/lacks the field (\w+\.)?(before|2),/),
  });
  const [result] = await Promise.all([fromNew(input), finish()]);
  expect(JSON.stringify(result instanceof Map ? [...result] : result)).toContain('"before":10');
});

test("a new object is noticed although the input has as many surplus fields for either release", async () => {
  const { fromNew } = await rollOut(
    ofZod(false),
    ofZod(false).extend({ filter: z.object({ before: z.number() }) }),
  );
  await expect(fromNew({ tenant: "a", filter: { before: 1, note: "" } })).rejects.toThrow(
    "lacks the field filter,",
  );
});

test.each<[string, InputSchema, InputSchema]>([
  ["a loose schema of zod", ofZod(false).loose(), ofZod(true)],
  ["a loose schema of zod 3", ofZod3(false).passthrough(), ofZod3(true)],
  ["a loose schema of Valibot", v.looseObject({ tenant: v.string() }), ofValibot(true)],
  ["a schema that accepts anything", z.any(), ofZod(true)],
  ["a message that has reserved its number", ofProtobuf(false, "Purge", true), ofProtobuf(true)],
  ["a schema that the sender's release lacks", ofZod(false), z.any()],
])("a leader with %s takes a field that it does not declare", async (_, old, next) => {
  const { fromNew } = await rollOut(old, next);
  expect(await fromNew({ tenant: "a", before: 10 })).toMatchObject({ tenant: "a" });
});

test.for<[string, InputSchema]>([
  ["an object", ofZod(false)],
  ["a union", z.union([z.string(), ofZod(false)])],
])("a leader may drop the surplus in an object that only its own release declares (%s)", async ([, next]) => {
  const { fromNew } = await rollOut(ofZod(false).extend({ filter: z.object({}) }), next);
  expect(await fromNew({ tenant: "a", filter: { note: "" } })).toEqual({ tenant: "a", filter: {} });
});

test("a forwarded input arrives unchanged, and its schema runs once", async () => {
  const check = vi.fn(() => true);
  const schema = z.looseObject({ tenant: z.string().refine(check) });
  const { fromOld } = await rollOut(schema, schema);
  const shared = { at: new Date(1), count: 1n };
  for (const own of [{ undeclared: ["tenant"] }, { $: "date" }]) {
    const input = { tenant: "a", ...own, 7: -0, twice: [shared, shared] };
    expect(await fromOld(input)).toEqual(input);
  }
  expect(check).toHaveBeenCalledTimes(2);
});
