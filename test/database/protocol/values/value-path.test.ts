// Errors about a value name the property that has caused them.

import { expect, test } from "vitest";
import { z } from "zod";
import {
  defineDatabase,
  defineDurableMachine,
  defineMachine,
  table,
} from "../../../../src/database/index.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { testCluster } from "../../../../src/testing.js";
import { messageOf } from "../../../../src/util/thrown.js";
import { standalone } from "../../support.js";

function cyclic(): object {
  const packet = { self: {}, callback() {} };
  return Object.assign(packet, { self: packet });
}

test.each<[string, () => object]>([
  ["packets[1].callback: a function", () => ({ packets: [{}, { callback() {} }] })],
  ['links["a b"]: an instance of URL', () => ({ links: new Map([["a b", new URL("http://127.0.0.1/")]]) })],
  ["marks[1]: a symbol", () => ({ marks: new Set([1, Symbol()]) })],
  ["callback: a function", cyclic],
])("%s is named in an input, a result, a rejection, a state and a row", async (problem, create) => {
  const inMemory = await standalone(
    defineMachine({
      initial: { kept: {} },
      commands: {
        take: { input: z.unknown(), apply() {} },
        give: { apply: create },
        refuse: { apply: (_, __, { reject }) => reject("no", "no", create()) },
        keep: { apply: (state) => void Object.assign(state, { kept: create() }) },
      },
      queries: { give: create },
    }),
  );
  const tables = { rows: table<number, object>() };
  const durable = await standalone(
    defineDurableMachine({ tables, commands: { put: { apply: ({ rows }) => rows.put(1, create()) } } }),
  );
  const machine = defineDatabase({
    tables,
    commands: {
      take: { input: z.unknown(), apply() {} },
      put: { apply: ({ rows }) => rows.put(1, create()) },
      refuse: { apply: (_, __, { reject }) => reject("no", "no", create()) },
    },
  });
  await using cluster = await testCluster({ machine, size: 1, logger: SILENT });
  for (const call of [
    () => inMemory.commands.take(create()),
    () => inMemory.commands.give(),
    () => inMemory.queries.give(),
    () => durable.commands.put(),
    () => cluster.node(1).commands.take(create()),
    () => cluster.node(1).commands.put(),
  ])
    await expect(call()).rejects.toThrow(`${problem} is not plain data`);
  await expect(inMemory.commands.keep()).rejects.toThrow(`kept.${problem} is not plain data`);
  for (const { commands } of [inMemory, cluster.node(1)])
    await expect(commands.refuse()).rejects.toThrow(`details.${problem} is not plain data`);
});

test("what reaches the state of a replicated machine lacks the path, as in earlier versions", async () => {
  const machine = defineDurableMachine({
    tables: { rows: table<number, object>() },
    commands: {
      put: { apply: ({ rows }) => rows.put(1, cyclic()) },
      catching: {
        apply({ rows }) {
          try {
            return rows.put(1, cyclic());
          } catch (error) {
            return messageOf(error);
          }
        },
      },
    },
  });
  expect(await (await standalone(machine)).commands.catching()).toMatch(/^a function is not plain data/);
  // The ledger of format 1 stores the messages of failures.
  const failure = await (await standalone(machine, { format: 1 })).commands.put().catch(messageOf);
  expect(failure).toMatch(/(?<!callback): a function is not plain data/);
});

test.each<[string, unknown]>([
  ["an instance of Buffer", Buffer.from("ada")],
  ["an instance of Date", ["ada", new Date(0)]],
  ["an invalid Date", new Date(Number.NaN)],
  ["an object", Object.create(null)],
  ["a function", () => "ada"],
])("an error about a key names %s", async (type, key) => {
  const machine = defineDatabase({
    tables: { rows: table<string, number>() },
    commands: { put: { apply: ({ rows }) => rows.put(key as string, 1) } },
    queries: { get: ({ rows }) => rows.get(key as string) },
  });
  await using cluster = await testCluster({ size: 1, machine, logger: SILENT });
  const { commands, queries } = await cluster.leader();
  await expect(commands.put()).rejects.toThrow(`but contains ${type}`);
  await expect(queries.get()).rejects.toThrow(`but contains ${type}`);
});

test("a handler that rewords the error about a key keeps its own text", async () => {
  const key: unknown = undefined;
  const machine = defineDurableMachine({
    tables: { rows: table<string, number>() },
    commands: {
      put: {
        apply({ rows }) {
          try {
            rows.put(key as string, 1);
          } catch (error) {
            throw Object.assign(Object(error), { message: "the customer is missing" });
          }
        },
      },
    },
  });
  await expect((await standalone(machine)).commands.put()).rejects.toThrow("the customer is missing");
});

test("the type of an invalid key reaches the caller, but not the state of a replicated machine", async () => {
  const key: unknown = Buffer.from("ada");
  const machine = defineDurableMachine({
    tables: { rows: table<string, number>() },
    commands: {
      put: { apply: ({ rows }) => rows.put(key as string, 1) },
      catching: {
        apply({ rows }) {
          try {
            return rows.put(key as string, 1);
          } catch (error) {
            return `${Object(error).constructor.name}: ${messageOf(error)}`;
          }
        },
      },
    },
    queries: { get: ({ rows }) => rows.get(key as string) },
  });
  const { commands, queries } = await standalone(machine);
  await expect(commands.put()).rejects.toThrow("but contains an instance of Buffer");
  await expect(queries.get()).rejects.toThrow("but contains an instance of Buffer");
  expect(await commands.catching()).toMatch(/^TypeError: .* but contains ada$/);
  await expect((await standalone(machine, { format: 1 })).commands.put()).rejects.toThrow("but contains ada");
});

test.each<[string, unknown]>([
  ["message", { ["k".repeat(2 ** 20)]: 1 }],
  ["path", { counts: { ["k".repeat(2 ** 20)]: "one" } }],
])("an error quotes only the ends of a long %s from the schema", async (_, value) => {
  const input = z.unknown().pipe(z.strictObject({ counts: z.record(z.string(), z.number()).optional() }));
  const { commands } = await standalone(
    defineMachine({ initial: {}, commands: { take: { input, apply() {} } } }),
  );
  const message = await commands.take(value).then(String, messageOf);
  expect(message).toContain("k…k");
  expect(message.length).toBeLessThan(1_000);
});
