import { describe, expect, expectTypeOf, test } from "vitest";
import { z } from "zod";
import * as names from "../../../../examples/database/names.js";
import * as search from "../../../../examples/database/search.js";
import { indexStatuses } from "../../../../src/database/engine/status.js";
import {
  type DatabaseTransaction,
  defineDatabase,
  defineDurableMachine,
  type IndexOptions,
  table,
} from "../../../../src/database/index.js";
import type { Replica } from "../../../../src/database/replica/replica.js";
import type { TableDefinition } from "../../../../src/database/tables/table-definition.js";
import type { TypedStateMachine } from "../../../../src/database/typed-state-machine.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { testCluster } from "../../../../src/testing.js";
import { standalone } from "../../support.js";

interface User {
  readonly tenant?: string;
  readonly team?: string;
  readonly email?: string | null;
}

const plain = { users: table<number, User>() };
/** A null deletes the row. */
const input = z.record(z.string(), z.custom<User | null>());
const write = {
  input,
  apply({ users }: DatabaseTransaction<typeof plain>, rows: z.infer<typeof input>): void {
    for (const [id, user] of Object.entries(rows))
      void (user === null ? users.delete(Number(id)) : users.put(Number(id), user));
  },
};
const user = (email: string | null): User => ({ tenant: "t", email });

/** It also accepts options without `nulls`, which only JavaScript can pass for these fields. */
function tablesWith<const Options extends IndexOptions>(options: Options) {
  const fields = Object(["tenant", "email"]);
  return { users: plain.users.index<"byEmail", ["tenant", "email"], Options>("byEmail", fields, options) };
}

const tables = tablesWith({ unique: true, nulls: "omit" });
const unique = defineDatabase({
  tables,
  commands: {
    write,
    writeAndFind: {
      input,
      apply(state, rows) {
        write.apply(state, rows);
        return ["a", "b"].map((email) => state.users.index("byEmail").get(["t", email])?.[0]);
      },
    },
  },
  queries: { find: ({ users }, email: string) => users.index("byEmail").get(["t", email]) },
});
const ordinary = defineDatabase({ tables: tablesWith({}), commands: { write } });
const VIOLATION = {
  name: "CommandRejected",
  code: "alreadyExists",
  message: "another row of table users has the same values in the unique index byEmail",
  details: { table: "users", index: "byEmail" },
};

function guaranteeOn({ machine: { database } }: { readonly machine: Pick<TypedStateMachine, "database"> }) {
  return database && indexStatuses(database, ["1", "2", "3"]).find(({ name }) => name.endsWith("unique"));
}

function recorder() {
  const warnings: string[] = [];
  return {
    warnings,
    logger: { ...SILENT, warn: (_: object, message: string) => void warnings.push(message) },
  };
}

describe("a unique index", () => {
  test.each([1, 5_000])("accepts one of the first commands with a value of %i bytes", async (length) => {
    await using cluster = await testCluster({ machine: unique });
    const email = "x".repeat(length);
    const calls = [1, 2, 3, 4, 5, 6].map((id) =>
      cluster.node((id % 3) + 1).commands.write({ [id]: user(email) }),
    );
    const refusals = (await Promise.allSettled(calls)).filter(({ status }) => status === "rejected");
    expect(refusals).toMatchObject(Array(5).fill({ reason: VIOLATION }));
    await cluster.node(1).commands.write({ 7: user(`${email}y`) });
    expect(await cluster.node(2).queries.find(`${email}y`)).toEqual([7, user(`${email}y`)]);
  });

  test("holds from the first command of a database that has moved in", async () => {
    const previous = defineDurableMachine({ tables: plain, commands: {} });
    await using cluster = await testCluster({
      machine: defineDatabase({ tables, commands: { write }, previous }),
    });
    await expect(cluster.node(1).commands.write({ 1: user("a"), 2: user("a") })).rejects.toMatchObject(
      VIOLATION,
    );
  });

  test("rolls back the whole command, with a rejection that the types know", async () => {
    await using cluster = await testCluster({ machine: unique, size: 1 });
    const { commands, queries } = cluster.node(1);
    const error = await commands
      .write({ 1: user("a"), 2: user("b"), 3: user("b") })
      .catch((thrown: unknown) => thrown);
    if (!commands.write.isRejection(error)) throw error;
    expectTypeOf(error.code).toEqualTypeOf<"alreadyExists">();
    expectTypeOf(error.details).toEqualTypeOf<{ readonly table: "users"; readonly index: "byEmail" }>();
    await commands.write({ 4: user("b") });
    expect(await queries.find("a")).toBeUndefined();
  });

  test("lets rows swap values, take freed ones, and share nulls", async () => {
    await using cluster = await testCluster({ machine: unique, size: 1 });
    const { writeAndFind } = cluster.node(1).commands;
    expect(
      await writeAndFind({ 1: user("a"), 2: user("b"), 3: user(null), 4: user(null), 5: {}, 6: {} }),
    ).toEqual([1, 2]);
    expect(await writeAndFind({ 1: user("b"), 2: user("a") })).toEqual([2, 1]);
    expect(await writeAndFind({ 0: user("a"), 1: null, 2: user(null) })).toEqual([0, undefined]);
    await expect(writeAndFind({ 9: user("a") })).rejects.toMatchObject(VIOLATION);
  });

  test("binds a leader that does not declare it, until no member does", async () => {
    await using cluster = await testCluster({ machine: unique, upgradeFrom: ordinary });
    const leader = await cluster.leader();
    await leader.commands.write({ 1: user("a") });
    const { id } = await cluster.upgrade((leader.id % 3n) + 1n);
    await cluster.until(() => guaranteeOn(leader)?.state === "ready");
    await expect(leader.commands.write({ 2: user("a") })).rejects.toMatchObject(VIOLATION);
    await cluster.downgrade(id);
    await cluster.until(() => guaranteeOn(leader) === undefined);
    await leader.commands.write({ 2: user("a") });
  });

  test.each([1, 2])(
    "pauses at a conflict, stays readable, and continues when row %i is corrected",
    async (id) => {
      await using cluster = await testCluster({
        machine: unique,
        upgradeFrom: ordinary,
        size: 1,
        logger: SILENT,
      });
      await cluster.node(1).commands.write({ 1: user("a"), 2: user("a"), 3: user("b") });
      const node = await cluster.upgrade(1);
      await cluster.until(() => guaranteeOn(node)?.state === "paused");
      expect(guaranteeOn(node)?.failure).toEqual({
        table: "users",
        row: "2",
        error: "it has the same values as row 1",
      });
      expect(await node.commands.writeAndFind({ [id]: user("a") })).toEqual([1, 3]);
      await expect(node.commands.write({ 4: user("b") })).rejects.toMatchObject(VIOLATION);
      await node.commands.write({ [id]: null });
      await cluster.until(() => guaranteeOn(node)?.state === "ready");
      expect(await node.queries.find("a")).toEqual([3 - id, user("a")]);
    },
  );

  test("whose fields have changed rejects new duplicates while its build is paused", async () => {
    const users = plain.users.index("byEmail", ["team", "email"], { unique: true, nulls: "omit" });
    const machine = defineDatabase({ tables: { users }, commands: { write } });
    await using cluster = await testCluster({ machine, upgradeFrom: unique, size: 1, logger: SILENT });
    // The first two rows pause the build, and the records of the ordered index do not hold such long values.
    const row = (email: string, tenant = "t", team = "x"): User => ({
      tenant,
      team,
      email: email.repeat(1_000),
    });
    await cluster
      .node(1)
      .commands.write({ 1: row("a"), 2: row("a", "u"), 3: row("b"), 4: row("c"), 5: row("d") });
    const node = await cluster.upgrade(1);
    const states = () =>
      indexStatuses(cluster.node(1).machine.database ?? expect.fail(), ["1"]).map(({ state }) => state);
    await cluster.until(() => states().includes("paused"));
    await cluster.tick(5);
    await node.commands.write({ 4: row("c", "moved"), 5: null, 6: row("b", "t", "y"), 7: row("d") });
    for (const duplicate of [row("b"), row("b", "t", "y"), row("c", "moved"), row("d")])
      await expect(node.commands.write({ 8: duplicate })).rejects.toMatchObject(VIOLATION);
    const { commit } = node.raft;
    await cluster.tick(5);
    expect(node.raft.commit).toBe(commit);
    await node.commands.write({ 2: null });
    await cluster.until(() => states().join() === "ready,ready");
  });

  test("lets a backfill correct conflicts, and pauses one that would cause them", async () => {
    const machine = defineDatabase({
      tables,
      commands: { write },
      backfills: {
        correct: { table: "users", apply: ({ users }, [id]) => users.put(id, user(`a${id}`)) },
        spoil: { table: "users", apply: ({ users }, [id]) => users.put(id, user("b")) },
      },
    });
    await using cluster = await testCluster({ machine, upgradeFrom: ordinary, size: 1, logger: SILENT });
    await cluster.node(1).commands.write({ 1: user("a"), 2: user("a") });
    const node = await cluster.upgrade(1);
    const failure = () => node.machine.database?.catalog.backfills[1]?.failure;
    await cluster.until(() => failure() !== undefined);
    expect(failure()).toEqual({
      row: "2",
      error: expect.stringContaining(`${VIOLATION.message} (its key is 1)`),
    });
    expect(guaranteeOn(node)?.state).toBe("ready");
    expect(node.state.users.get(2)).toEqual(user("a2"));
  });
});

test("a unique index holds while a member is silent", async () => {
  await using cluster = await testCluster({ machine: unique, upgradeFrom: ordinary, logger: SILENT });
  await cluster.node(1).commands.write({ 1: user("a") });
  cluster.crash(3);
  await cluster.upgrade(1);
  const { commands } = await cluster.upgrade(2);
  await expect(commands.write({ 2: user("a") })).rejects.toMatchObject(VIOLATION);
  await commands.write({ 2: user("b") });
});

test("a function that is generic in its tables sees only the rejections of its handlers", async () => {
  async function codeOf<Tables extends Record<string, TableDefinition>>(
    tables: Tables,
  ): Promise<"no" | false> {
    const machine = defineDatabase({
      tables,
      commands: { refuse: { apply: (_tables, _, { reject }) => reject("no") } },
    });
    const { refuse }: Replica<typeof machine>["commands"] = (await standalone(machine)).commands;
    return refuse().catch((error: unknown) => refuse.isRejection(error) && error.code);
  }
  expect(await codeOf(plain)).toBe("no");
});

test("a machine that is not a database refuses the entry that enables the format", async () => {
  const { stateMachine } = await standalone(defineDurableMachine({ tables: plain, commands: {} }));
  expect(() => stateMachine.checkProposal(stateMachine.setupEntry(6, true))).toThrow("does not support");
});

test("null and missing fields can sort first, and be a bound", async () => {
  const machine = defineDatabase({
    tables: tablesWith({ nulls: "first", unique: true }),
    commands: { write },
  });
  await using cluster = await testCluster({ machine, size: 1 });
  await cluster.node(1).commands.write({ 1: user(""), 2: user(null), 3: { tenant: "t" }, 4: {} });
  const index = cluster.node(1).state.users.index("byEmail");
  expect(Array.from(index.range(), ([id]) => id)).toEqual([4, 2, 3, 1]);
  expect([...index.range({ prefix: ["t", null], after: [2, user(null)] })]).toEqual([[3, { tenant: "t" }]]);
  for (const values of ["t", ["t"], ["t", null], ["t", "a", "b"]])
    expect(() => index.get(Object(values))).toThrow("for each of [tenant, email]");
});

test.each<[IndexOptions, object, number]>([
  [{ unique: false }, { email: "a" }, 5],
  [{}, { email: Number.NaN }, 5],
  [{ nulls: "omit" }, user(null), 5],
  [{ nulls: "omit" }, { tenant: Number.NaN }, 5],
  [{ nulls: "first" }, user(null), 6],
])("an index with %j accepts rows like %j, and has format %i", async (options, row, format) => {
  const machine = defineDatabase({ tables: tablesWith(options), commands: { write } });
  await using cluster = await testCluster({ machine, size: 1 });
  const node = cluster.node(1);
  await node.commands.write({ 1: row, 2: row });
  await cluster.tick(2);
  expect(node.machine.ledger.format).toBe(format);
  expect(() => node.state.users.index("byEmail").get(["t", "a"])).toThrow("get needs a unique index");
});

test.each<[IndexOptions, object, string]>([
  [{}, user(null), "email is null or missing"],
  [{}, { tenant: "t" }, "email is null or missing"],
  [{}, { tenant: ["t"] }, "tenant is an object or an array"],
  [{}, { tenant: "t", email: 2n ** 64n }, "email is NaN, an invalid Date or a bigint"],
  [{ nulls: "first" }, { email: new Date(Number.NaN) }, "email is NaN, an invalid Date or a bigint"],
  [{ unique: true, nulls: "omit" }, { tenant: "t", email: Buffer.of(1) }, "cannot compare the field email"],
])(
  "an index with %j refuses to hide a row like %o, but an old one can be edited",
  async (options, row, text) => {
    const { warnings, logger } = recorder();
    const machine = defineDatabase({ tables: tablesWith(options), commands: { write } });
    const upgradeFrom = defineDatabase({ tables: plain, commands: { write } });
    await using cluster = await testCluster({ machine, upgradeFrom, size: 1, logger });
    await cluster.node(1).commands.write({ 1: row, 2: row, 3: user("a"), 4: {} });
    const { commands } = await cluster.upgrade(1);
    for (const id of [3, 4, 5]) await expect(commands.write({ [id]: row })).rejects.toThrow(text);
    await commands.write({ 1: { ...row, team: "new" } });
    await commands.write({ 1: user("b"), 2: null });
    expect(warnings).toEqual(options.unique ? [expect.stringContaining(text)] : []);
  },
);

test("a unique index refuses other bytes in a row that already has some", async () => {
  const upgradeFrom = defineDatabase({ tables: plain, commands: { write } });
  await using cluster = await testCluster({ machine: unique, upgradeFrom, size: 1, logger: SILENT });
  const withBytes = (byte: number): User => Object({ tenant: "t", email: Buffer.of(byte) });
  await cluster.node(1).commands.write({ 1: withBytes(1), 2: withBytes(2) });
  await expect((await cluster.upgrade(1)).commands.write({ 2: withBytes(1) })).rejects.toThrow(
    "cannot compare",
  );
});

test.each(["constructor", "toString", "__proto__"])(
  "a row may lack the field %s, but needs a null there to sort first",
  async (field) => {
    const tables = {
      sparse: table<number, unknown>().index("byField", [field], { unique: true }),
      full: table<number, unknown>().index("byField", [field], { nulls: "first", unique: true }),
    };
    const input = z.tuple([z.enum(["sparse", "full"]), z.unknown()]);
    const machine = defineDatabase({
      tables,
      commands: { add: { input, apply: (all, [name, row]) => all[name].put(1, row) } },
    });
    await using cluster = await testCluster({ machine, size: 1, logger: SILENT });
    const { commands, state } = cluster.node(1);
    await commands.add(["sparse", {}]);
    await expect(commands.add(["full", {}])).rejects.toThrow("store null in it");
    await commands.add(["full", { [field]: null }]);
    expect(state.full.index("byField").count({ prefix: [null] })).toBe(1);
  },
);

test.each([
  [true, "must be an object"],
  [{ uniqe: true }, 'no option "uniqe"'],
  [{ unique: "yes" }, "must be a boolean"],
  [{ nulls: "last" }, 'must be "first" or "omit"'],
])("an index refuses the options %j", (options, problem) => {
  expect(() => Object(plain.users).index("byEmail", ["email"], options)).toThrow(problem);
});

test("the recipe for names keeps them unique in any case", async () => {
  await using cluster = await testCluster({ machine: names.machine, size: 1 });
  const { commands, queries } = cluster.node(1);
  for (const name of ["café", "Café"]) await commands.setName({ id: 1, name });
  await expect(commands.setName({ id: 2, name: "CAFE\u0301" })).rejects.toMatchObject({
    code: "alreadyExists",
  });
  expect(await queries.team("CAFÉ")).toMatchObject([1, { name: "Café" }]);
});

test("the recipe for searches finds names by their beginning", async () => {
  await using cluster = await testCluster({ machine: search.machine, size: 1 });
  const { commands, queries } = cluster.node(1);
  await Promise.all(["Bonn", "Ber😀", "Bern", "Ber", "Basel"].map((name, id) => commands.add({ id, name })));
  expect(await queries.suggest("Ber")).toEqual(["Ber", "Bern", "Ber😀"]);
});
