// Opens the folders and backups that releases wrote for every kind of machine. Each node saved its backup, and took one more
// write. It was then killed, or in 0.13.0, copied while it ran.
//
// Each typed machine and group has three deposits for "ada": 1 with the key "first", 2 without a key, and after the backup 4 with
// the key "last". The database also has `OLD_ROWS` in 0.13.0, and `SOUND_ROWS` later.

import { describe, expect, test } from "vitest";
import { z } from "zod";
import {
  defineDatabase,
  defineDurableMachine,
  defineMachine,
  type Replica,
  type Table,
  table,
} from "../../../src/index.js";
import { startStore } from "../../store/cluster.js";
import { clientOf } from "../../support/client.js";
import { ANY_PORT, startHost, startNode, startWords } from "../../support/nodes.js";
import { folderOf, GROUP, type Place, QUIET, SOURCES } from "./released-nodes.js";

const input = z.object({ name: z.string(), amount: z.number() });
type Balances = { readonly balances: Table<string, number> };

function deposit({ balances }: Balances, { name, amount }: z.infer<typeof input>): number {
  const balance = (balances.get(name) ?? 0) + amount;
  balances.put(name, balance);
  return balance;
}

const memory = defineMachine({
  initial: () => ({ balances: new Map<string, number>() }),
  commands: {
    deposit: {
      input,
      apply({ balances }, { name, amount }) {
        const balance = (balances.get(name) ?? 0) + amount;
        balances.set(name, balance);
        return balance;
      },
    },
  },
  queries: { balance: ({ balances }, name: string) => balances.get(name) },
});

const durable = defineDurableMachine({
  tables: { balances: table<string, number>() },
  commands: { deposit: { input, apply: deposit } },
  queries: { balance: ({ balances }, name: string) => balances.get(name) },
});

/** Only the rows "listed" and "valid" are sound. The index of `users` was declared after its rows had been written. */
const OLD_ROWS = {
  tasks: {
    listed: { tenant: "a", dueAt: 1 },
    missing: { tenant: "a" },
    nan: { tenant: "a", dueAt: Number.NaN },
    null: { tenant: "a", dueAt: null },
    object: { tenant: "a", dueAt: { day: 1 } },
  },
  cars: { listed: { constructor: "Lotus" }, missing: {} },
  keys: { one: { hash: Buffer.from("hash") }, two: { hash: Buffer.from("hash") } },
  users: { one: { email: "ada@example.com" }, two: { email: "ada@example.com" } },
  workers: {
    seconds: { epoch: 2n, ttlMs: 30 },
    text: { epoch: "three", ttlMs: 1_000 },
    valid: { epoch: 1n, ttlMs: 86_400_000 },
  },
};

const SOUND_ROWS = {
  tasks: { listed: OLD_ROWS.tasks.listed },
  cars: { listed: OLD_ROWS.cars.listed },
  keys: { one: { hash: "hash" } },
  users: { one: OLD_ROWS.users.one },
  workers: { valid: OLD_ROWS.workers.valid },
};

const untyped = table<string, unknown>();
const tableName = z.enum(["tasks", "cars", "keys", "users", "workers"]);

const database = defineDatabase({
  tables: {
    balances: table<string, number>(),
    tasks: untyped.index("byDue", ["tenant", "dueAt"]),
    cars: untyped.index("byConstructor", ["constructor"], { nulls: "first" }),
    keys: untyped.index("byHash", ["hash"], { unique: true }),
    users: untyped.index("byEmail", ["email"], { unique: true }),
    workers: untyped,
  },
  commands: {
    deposit: { input, apply: deposit },
    edit: {
      input: z.tuple([tableName, z.string(), z.looseObject({})]),
      apply: (tables, [name, key, fields]) =>
        tables[name].put(key, { ...Object(tables[name].get(key)), ...fields }),
    },
    remove: {
      input: z.tuple([tableName, z.string()]),
      apply: (tables, [name, key]) => tables[name].delete(key),
    },
  },
  queries: {
    balance: ({ balances }, name: string) => balances.get(name),
    indexed: ({ tasks, cars, keys, users }) =>
      [tasks.index("byDue"), cars.index("byConstructor"), keys.index("byHash"), users.index("byEmail")].map(
        (index) => index.count(),
      ),
    rows: (tables, name: z.infer<typeof tableName>) => Object.fromEntries(tables[name].range()),
  },
  leases: { workers: { ttlMs: 86_400_000 } },
});

function openDatabase(place: Place) {
  return startNode(ANY_PORT, { ...place, ...QUIET, ...GROUP, machine: database });
}

const RELEASES = [
  { release: "0.13.0", rows: OLD_ROWS },
  { release: "0.14.0", rows: SOUND_ROWS },
  { release: "0.15.0", rows: SOUND_ROWS },
] as const;

const CASES = RELEASES.flatMap((release) => SOURCES.map((source) => ({ ...release, ...source })));

describe.each(CASES)("a $source of $release", ({ release, rows, open, hasLastWrite }) => {
  async function expectDeposits({
    commands,
    queries,
  }: Replica<typeof memory> | Replica<typeof durable> | Replica<typeof database>): Promise<void> {
    const keyed = (amount: number, idempotencyKey: string) =>
      commands.deposit({ name: "ada", amount }, { idempotencyKey });
    expect(await queries.balance("ada")).toBe(hasLastWrite ? 7 : 3);
    expect([await keyed(1, "first"), await keyed(4, "last"), await keyed(8, "new")]).toEqual([1, 7, 15]);
    await expect(keyed(5, "first")).rejects.toThrow("already used");
    expect(await queries.balance("ada")).toBe(15);
  }

  test("keeps the state and the idempotency keys of a machine in memory", async () => {
    const options = { ...(await open(release, "memory")), ...QUIET, ...GROUP, machine: memory };
    await expectDeposits(await startNode(ANY_PORT, options));
  });

  test("keeps the rows and the idempotency keys of a durable machine", async () => {
    const options = { ...(await open(release, "durable")), ...QUIET, ...GROUP, machine: durable };
    await expectDeposits(await startNode(ANY_PORT, options));
  });

  test("keeps the idempotency keys of a database, and all of its rows", async () => {
    const replica = await openDatabase(await open(release, "database"));
    await expectDeposits(replica);
    for (const name of tableName.options) expect(await replica.queries.rows(name)).toEqual(rows[name]);
    if (rows === SOUND_ROWS) expect(await replica.queries.indexed()).toEqual([1, 1, 1, 1]);
  });

  test("keeps the rows and the idempotency keys of many groups", async () => {
    const options = { ...(await open(release, "groups")), ...QUIET, machine: database, group: () => GROUP };
    const host = await startHost(ANY_PORT, options);
    for (const id of [1, 2]) {
      await expect.poll(() => host.group(id) !== undefined).toBe(true);
      await expectDeposits(host.group(id) ?? expect.fail());
    }
  });

  test("keeps the state of a user's own state machine", async () => {
    const replica = await startWords(ANY_PORT, { ...(await open(release, "own")), ...QUIET, ...GROUP });
    expect(await replica.read(({ text }) => text)).toBe(hasLastWrite ? "saved, logged" : "saved");
  });

  test("keeps the keys and the leases of the store", async () => {
    const { address } = await startStore({ ...(await open(release, "store")), members: undefined });
    const { entries } = await clientOf([address]).range({ prefix: "" });
    expect(entries.map(({ key, text, leaseId }) => [key, text, leaseId !== undefined])).toEqual([
      ["a", hasLastWrite ? "two" : "one", false],
      ["leased", "for a day", true],
    ]);
  });
});

test("a folder that 0.15.0 has restored keeps its writes, and continues behind their indexes", async () => {
  const place = { ...(await folderOf("0.15.0", "restored")), clusterId: "restored" };
  const replica = await startWords(ANY_PORT, { ...place, ...QUIET, ...GROUP });
  const { result, index } = await replica.write(", continued");
  expect(`${result}`).toBe("saved, restored, continued");
  expect(index).toBeGreaterThan(1_000_000_000_005n);
});

test.each(SOURCES)(
  "a $source of 0.13.0 has rows that can be edited, corrected and deleted, although a new one like them is refused",
  async ({ open }) => {
    const { commands, queries } = await openDatabase(await open("0.13.0", "database"));
    const rows = tableName.options.flatMap((name) =>
      Object.entries(OLD_ROWS[name]).map(([key, row]) => ({ name, key, row })),
    );
    for (const { name, key, row } of rows) {
      await commands.edit([name, key, { note: "edited" }]);
      if (key !== "listed" && key !== "valid")
        await expect(commands.edit([name, "new", row]), `${name} ${key}`).rejects.toThrow();
    }
    await expect(queries.indexed()).rejects.toThrow("would miss the row");
    for (const { name, key } of rows)
      await commands.edit([
        name,
        key,
        { dueAt: 2, constructor: key, hash: key, email: key, epoch: 9n, ttlMs: 86_400_000 },
      ]);
    expect(await queries.indexed()).toEqual([5, 2, 2, 2]);
    const reopened = await openDatabase(await open("0.13.0", "database"));
    for (const { name, key } of rows) expect(await reopened.commands.remove([name, key])).toBe(true);
    expect(await reopened.queries.indexed()).toEqual([0, 0, 0, 0]);
  },
);
