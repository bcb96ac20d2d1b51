import { deserialize, serialize } from "node:v8";
import { runInNewContext } from "node:vm";
import { create } from "@bufbuild/protobuf";
import { type } from "arktype";
import * as v from "valibot";
import { expect, expectTypeOf, test } from "vitest";
import { z } from "zod";
import * as mini from "zod/mini";
import { z as z3 } from "zod/v3";
import type { StrictCommands } from "../../../src/database/engine/definition.js";
import { encodeBeginning } from "../../../src/database/engine/requests/proposals.js";
import {
  type Change,
  CommandFailed,
  type DatabaseTransaction,
  defineDatabase,
  defineDurableMachine,
  type Transaction,
  table,
} from "../../../src/database/index.js";
import type { StandardSchema } from "../../../src/database/input/standard-schema.js";
import { decodeWrites } from "../../../src/database/ledger/writes-entry.js";
import { CommandMetrics } from "../../../src/database/metrics/command-metrics.js";
import { ConfStateSchema } from "../../../src/gen/eraftpb_pb.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type { SpaceState } from "../../../src/raft/runtime/ports/log.js";
import { testCluster } from "../../../src/testing.js";
import { delay } from "../../../src/util/delay.js";
import { bank, deposit, queries, request, tables } from "../bank.js";
import { standalone } from "../support.js";

function setSpace(log: object, state: SpaceState): void {
  Object.assign(log, { space: { state } });
}

const followerOf = (id: bigint): bigint => (id % 3n) + 1n;

test("a handler runs once, and not again on followers or after a restart", async () => {
  let runs = 0;
  await using cluster = await testCluster({ machine: bank(0, () => runs++) });
  const caller = cluster.node(followerOf((await cluster.leader()).id));
  const results = await Promise.all(
    [1, 2, 3].map((amount) => caller.commands.deposit({ name: "ada", amount })),
  );
  expect(results.map(({ balance }) => balance)).toEqual([1, 3, 6]);
  for (const id of [1, 2, 3]) expect(await (await cluster.restart(id)).queries.all()).toEqual([["ada", 6]]);
  expect(runs).toBe(3);
});

test("a number as an idempotency key is refused as an invalid argument", async () => {
  await using cluster = await testCluster({ machine: bank(0) });
  const { commands } = await cluster.leader();
  await expect(
    commands.deposit({ name: "ada", amount: 1 }, Object({ idempotencyKey: 12 })),
  ).rejects.toMatchObject({
    code: "invalidArgument",
    outcome: "notApplied",
  });
});

test("handlers see the writes and deletions in flight, and queries do not", async () => {
  await using cluster = await testCluster({ machine: bank(0) });
  const leader = await cluster.leader();
  await leader.commands.deposit({ name: "b", amount: 1 });
  cluster.network.filter = ({ entries }) => entries.length === 0;
  let settled = 0;
  const calls = [
    leader.commands.deposit({ name: "a", amount: 1 }),
    leader.commands.deposit({ name: "a", amount: -2 }).catch((error: { code: string }) => error.code),
    ...[1, 2, 3].map(() => leader.commands.takeFirst()),
  ].map((call) => call.finally(() => settled++));
  expect([await leader.queries.all(), settled]).toEqual([[["b", 1]], 0]);
  cluster.heal();
  expect(await Promise.all(calls)).toMatchObject([{ balance: 1 }, "overdrawn", "a", "b", undefined]);
});

test("a command that a deposed leader has run takes effect once, on the new leader's state", async () => {
  await using cluster = await testCluster({ machine: bank(0) });
  const old = await cluster.leader();
  await old.commands.deposit({ name: "ada", amount: 1 });
  cluster.partition([old.id]);
  const lost = old.commands.deposit({ name: "ada", amount: 10 }, { deadlineMs: 60_000 });
  await cluster
    .node(followerOf(old.id))
    .commands.deposit({ name: "ada", amount: 100 }, { deadlineMs: 60_000 });
  cluster.heal();
  expect([(await lost).balance, await old.queries.all()]).toEqual([111, [["ada", 111]]]);
});

test("a repeated call does not run while its first copy is in flight", async () => {
  let runs = 0;
  await using cluster = await testCluster({ machine: bank(0, () => runs++) });
  const send = (amount: number) =>
    cluster.nodes.map((node) => node.commands.deposit({ name: "ada", amount }, { idempotencyKey: "k" }));
  const [first, ...others] = await Promise.all(send(5));
  expect([others, runs]).toEqual([[first, first], 1]);
  for (const call of send(6)) await expect(call).rejects.toThrow("already used");
});

test("a release may edit a handler and be rolled back", async () => {
  await using cluster = await testCluster({ machine: bank(1), upgradeFrom: bank(0) });
  const add = async () => (await cluster.node(1).commands.deposit({ name: "ada", amount: 10 })).balance;
  expect(await add()).toBe(10);
  for (const id of [1, 2, 3]) await cluster.upgrade(id);
  expect(await add()).toBe(19);
  for (const id of [1, 2, 3]) await cluster.downgrade(id);
  expect(await add()).toBe(29);
});

test("a command that the leader lacks waits for a leader that has it, and an undeclared table is kept", async () => {
  const machine = defineDatabase({ tables: {}, commands: { ping: { apply: () => "pong" } } });
  await using cluster = await testCluster({ machine, upgradeFrom: bank(0) });
  const leader = await cluster.leader();
  await Object(leader.commands).deposit({ name: "ada", amount: 1 });
  const caller = await cluster.upgrade(followerOf(leader.id));
  await expect(caller.commands.ping()).rejects.toMatchObject({
    code: "proposalDropped",
    outcome: "notApplied",
  });
  const waiting = caller.commands.ping();
  await cluster.run(leader.raft.transferLeadership(caller.id));
  expect(await waiting).toBe("pong");
  expect(await Object((await cluster.downgrade(caller.id)).queries).all()).toEqual([["ada", 1]]);
});

test("the leader's schema validates and transforms the input, on whichever node it is passed", async () => {
  const release = (input: z.ZodType<string, string>) =>
    defineDatabase({ tables, commands: { echo: { input, apply: (_, text) => text } } });
  await using cluster = await testCluster({
    upgradeFrom: release(
      z
        .string()
        .max(3)
        .transform((text) => `old ${text}`),
    ),
    machine: release(
      z
        .string()
        .max(3)
        .transform(async (text) => `new ${text}`),
    ),
  });
  const leader = await cluster.leader();
  await expect(cluster.node(followerOf(leader.id)).commands.echo("long")).rejects.toMatchObject({
    code: "invalidArgument",
    outcome: "notApplied",
    cause: [{ code: "too_big" }],
  });
  const upgraded = await cluster.upgrade(followerOf(leader.id));
  expect(await upgraded.commands.echo("a")).toBe("old a");
  await cluster.run(leader.raft.transferLeadership(upgraded.id));
  expect(await Promise.all(["a", "b"].map((text) => leader.commands.echo(text)))).toEqual(["new a", "new b"]);
});

const lower = (text: string): string => text.toLowerCase();
const miniTransform = <Output>(transform: (text: string) => Output) =>
  mini.pipe(mini.string(), mini.transform(transform));
const endless = (): mini.ZodMiniType<string, string> =>
  mini.union([miniTransform(lower), mini.lazy(endless)]);

/** Each level of this schema is created when an input reaches it. */
const treeOf = (leaf: z.ZodString): z.ZodType =>
  z.object({ leaf, children: z.array(z.lazy(() => treeOf(leaf))) });

test("a recursive schema that a function creates accepts its input", async () => {
  const commands = { save: { input: treeOf(z.string()), apply: () => "saved" } };
  await using cluster = await testCluster({ machine: defineDatabase({ tables, commands }), size: 1 });
  const tree = { leaf: "a", children: [{ leaf: "b", children: [] }] };
  expect(await cluster.node(1).commands.save(tree)).toBe("saved");
});

test.each<[string, StandardSchema<string, string>]>([
  ["zod without a callback", z.string().toLowerCase()],
  ["zod with a refinement and a transform", z.string().refine(Boolean).transform(lower)],
  ["zod with a codec", z.codec(z.string(), z.string(), { decode: lower, encode: lower })],
  ["zod/mini with a transform", miniTransform(lower)],
  ["zod/mini without an end", endless()],
  ["zod 3 with a transform", z3.string().transform(lower)],
  ["valibot with a transform", v.pipe(v.string(), v.transform(lower))],
  ["ArkType with a morph", type("string").pipe(lower)],
])("no later command overtakes one with a synchronous schema of %s", async (_, input) => {
  type Tables = Transaction<typeof tables>;
  const commands = {
    grant: { input, apply: ({ accounts }: Tables, name: string) => accounts.put(name, 1) },
    revoke: { apply: ({ accounts }: Tables) => accounts.delete("ada") },
  };
  const definition = { tables, commands, queries };
  for (const machine of [defineDatabase(definition), defineDurableMachine(definition)]) {
    await using cluster = await testCluster({ machine, size: 1 });
    const node = await cluster.leader();
    await node.commands.revoke();
    await Promise.all([node.commands.grant("ADA"), node.commands.revoke(), node.commands.grant("BOB")]);
    expect(await node.queries.all()).toEqual([["bob", 1]]);
  }
});

/** A schema whose standard method works, but whose internals differ from those of today's zod. */
function laterZod(
  internals: object,
  clone = (): unknown => laterZod(internals),
): StandardSchema<string, string> {
  const schema = {
    "~standard": miniTransform(lower)["~standard"],
    _zod: { def: { type: "transform", transform: lower }, ...internals },
    clone,
  };
  return schema;
}

function frozenTransform(): StandardSchema<string, string> {
  const schema = miniTransform(async (text) => lower(text));
  Object.freeze(schema.def.out.def);
  return schema;
}

test.each<[string, StandardSchema<string, unknown>]>([
  [
    "returns a promise of another realm",
    miniTransform((text) => runInNewContext("Promise").resolve(lower(text))),
  ],
  ["has a frozen definition", frozenTransform()],
  ["lacks an internal function", laterZod({})],
  ["has an internal function with another meaning", laterZod({ run: () => true })],
  ["cannot be cloned", laterZod({ run: () => true }, () => expect.fail("clone needs an argument"))],
])("a handler gets the output of a schema of zod that %s", async (_, input) => {
  const commands = { echo: { input, apply: (_: unknown, name: unknown) => name } };
  await using cluster = await testCluster({ machine: defineDatabase({ tables, commands }), size: 1 });
  expect(await cluster.node(1).commands.echo("ADA")).toBe("ada");
});

test("an asynchronous check that refuses an input reports its path and message", async () => {
  const input = z.object({ name: z.string().refine(async () => false, "is taken") });
  await using cluster = await testCluster({
    machine: defineDatabase({ tables, commands: { save: { input, apply: () => {} } } }),
  });
  await expect(cluster.node(1).commands.save({ name: "ada" })).rejects.toThrow("name: is taken");
});

const reserved: StandardSchema["~standard"] = {
  version: 1,
  validate: () => ({ issues: [{ message: "is reserved" }] }),
};
const inCents = (value: { amount: number }) => Object.assign(value, { amount: 100 * value.amount });

test.each<[string, StandardSchema, string]>([
  ["a replaced standard method", Object.assign(z.any(), { "~standard": reserved }), "is reserved"],
  [
    "a wrapper's standard method",
    Object.create(z.any(), { "~standard": { value: reserved } }),
    "is reserved",
  ],
  [
    "a step that changes its input",
    z.preprocess(inCents, z.object({ amount: z.number().min(500, "is too small") })),
    "amount: is too small",
  ],
])("a zod schema with %s refuses an invalid input", async (_, input, message) => {
  const machine = defineDatabase({ tables, commands: { save: { input, apply: () => {} } } });
  await using cluster = await testCluster({ machine, size: 1 });
  await expect(cluster.node(1).commands.save({ amount: 1 })).rejects.toThrow(message);
});

test("a full database accepts the commands that put no row, until its reserve is used up", async () => {
  await using cluster = await testCluster({ machine: bank(0), size: 1 });
  const { commands, queries, log } = await cluster.leader();
  for (const name of ["a", "b", "c"]) await commands.deposit({ name, amount: 1 });
  setSpace(log, "full");
  const [refused, taken] = await Promise.allSettled([
    commands.deposit({ name: "0", amount: 1 }),
    commands.takeFirst(),
  ]);
  expect([refused, taken]).toMatchObject([
    { reason: { code: "noSpace", outcome: "notApplied" } },
    { value: "a" },
  ]);
  setSpace(log, "exhausted");
  await expect(commands.takeFirst()).rejects.toMatchObject({ code: "noSpace" });
  expect(await queries.all()).toEqual([
    ["b", 1],
    ["c", 1],
  ]);
});

test("a full database runs a backfill that deletes, and one that puts waits for space", async () => {
  type Tables = DatabaseTransaction<typeof tables>;
  const machine = defineDatabase({
    tables,
    commands: {
      deposit: { input: deposit, apply: ({ accounts }, { name, amount }) => accounts.put(name, amount) },
    },
    queries,
    backfills: {
      dropEmpty: {
        table: "accounts",
        apply: ({ accounts }: Tables, [name, sum]) => sum === 0 && accounts.delete(name),
      },
      double: {
        table: "accounts",
        apply: ({ accounts }: Tables, [name, sum]) => accounts.put(name, 2 * sum),
      },
    },
  });
  await using cluster = await testCluster({ machine, upgradeFrom: bank(0) });
  for (const amount of [0, 1]) await cluster.node(1).commands.deposit({ name: `${amount}`, amount });
  const node = await cluster.upgrade(1);
  await cluster.upgrade(2);
  await cluster.run((await cluster.leader()).raft.transferLeadership(1n));
  setSpace(node.log, "full");
  await cluster.upgrade(3);
  await node.waitForBackfill("dropEmpty");
  await cluster.tick(20);
  expect(await node.queries.all()).toEqual([["1", 1]]);
  setSpace(node.log, "ok");
  await node.waitForBackfill("double");
  expect(await node.queries.all()).toEqual([["1", 2]]);
});

test("concurrent calls keep their order although their schema is asynchronous", async () => {
  const input = z.number().refine(async () => true);
  const machine = defineDatabase({
    tables,
    commands: { mark: { input, apply: (_, __, { index }) => index } },
  });
  await using cluster = await testCluster({ machine });
  const { commands } = await cluster.leader();
  const indexes = await Promise.all([1, 2, 3].map((number) => commands.mark(number)));
  expect(indexes).toEqual(indexes.toSorted((a, b) => Number(a - b)));
});

test("calls that time out in an asynchronous schema do not make an idle leader refuse others", async () => {
  const input = z.number().refine((ms): Promise<boolean> => delay(clock, ms).then(() => true));
  const machine = defineDatabase({ tables, commands: { wait: { input, apply: () => "done" } } });
  await using cluster = await testCluster({ machine });
  const { commands, clock } = await cluster.leader();
  const overlapping = commands.wait(6_000, { deadlineMs: 10_000 });
  const wait = (ms: number) => cluster.run(commands.wait(ms, { deadlineMs: 1_000 }));
  for (let nth = 0; nth < 4; nth += 1) await expect(wait(1_500)).rejects.toThrow("deadline");
  expect(await wait(600)).toBe("done");
  await cluster.run(overlapping);
});

const recurse = (): number => recurse() + 1;

test.each<[string, (state: never, context: never) => unknown, string]>([
  ["an exception", () => JSON.parse("{"), "JSON"],
  ["a stack overflow", recurse, "call stack"],
  ["a promise", () => Promise.reject(new Error("later")), "returned a promise"],
  [
    "a forgotten reject",
    (_, { reject }: { reject(code: string): void }) => void reject("no"),
    "neither returned",
  ],
  ["a result that is not plain data", () => new URL("http://a/"), "plain data"],
  [
    "too many writes",
    ({ rows }: Loose) => rows.put("big", "x".repeat(2 ** 21)),
    "the smaller of nodeLimits.maxProposalBytes and transportLimits.maxMessageBytes",
  ],
  ["an unknown option of range", ({ rows }: Loose) => rows.range({ prefx: "a" }), 'no option "prefx"'],
  ["a key that is too long", ({ rows }: Loose) => rows.put("k".repeat(2000), 1), "at most 1024 bytes"],
])("%s fails only its own call", async (_, mistake, message) => {
  const machine = defineDatabase({
    tables: { rows: table<string, unknown>() },
    commands: {
      put: { input: z.string(), apply: ({ rows }, key) => void rows.put(key, [...rows.range()].length) },
      fail: {
        apply(state, _, context) {
          state.rows.put("partial", 0);
          return Reflect.apply(mistake, undefined, [state, context]);
        },
      },
    },
  });
  await using cluster = await testCluster({ machine, logger: SILENT });
  const { commands, machine: replica } = await cluster.leader();
  const [, failure] = await Promise.all([
    commands.put("a"),
    commands.fail().catch((error) => error),
    commands.put("b"),
  ]);
  expect(failure).toBeInstanceOf(CommandFailed);
  expect(failure.message).toContain(message);
  expect([...replica.state.rows.range()]).toEqual([
    ["a", 0],
    ["b", 1],
  ]);
});

type Loose = { rows: { put(key: string, value: unknown): void; range(options: object): unknown } };

test("a key that is too long is not found", async () => {
  await using cluster = await testCluster({ machine: bank(0), size: 1 });
  const node = await cluster.leader();
  await node.commands.deposit({ name: "k", amount: 1 });
  const [{ accounts }, long] = [node.state, "k".repeat(5_000)];
  expect([accounts.get(long), accounts.has(long), [...accounts.range({ prefix: long })]]).toEqual([
    undefined,
    false,
    [],
  ]);
  expect([[...accounts.range({ end: long })], [...accounts.range({ start: long })]]).toEqual([
    [["k", 1]],
    [],
  ]);
});

test("a call with an unknown option is refused", async () => {
  await using cluster = await testCluster({ machine: bank(0), size: 1 });
  const call = cluster.node(1).commands.takeFirst(undefined, Object({ idempotencykey: "k" }));
  await expect(call).rejects.toMatchObject({
    code: "invalidArgument",
    message: /no option "idempotencykey"/,
  });
});

test.each<[object, string]>([
  [{ commands: { a: { apply: async () => 1 } } }, "must not be async"],
  [{ commands: { a: { since: 2, apply() {} } } }, "since is not an option"],
  [{ commands: { "(index)": { apply() {} } } }, "is reserved"],
  [{ version: 2 }, "version is not an option: a database has tables, "],
  [{ tables: { a: table } }, "result of table()"],
  [{ backfills: { fill: { table: "other", apply() {} } } }, "a declared table"],
  [{ backfills: { fill: { table: "accounts", async apply() {} } } }, "must not be async"],
  [{ previous: bank(0) }, "needs no migration"],
])("a definition with a mistake is refused: %#", (mistake, message) => {
  expect(() => defineDatabase({ tables, commands: {}, ...mistake })).toThrow(message);
});

test("the types refuse an async handler and an unknown option of a command", () => {
  type Accepts<Command> = { a: Command } extends StrictCommands<{ a: Command }> ? true : false;
  expectTypeOf<Accepts<{ apply(): number }>>().toEqualTypeOf<true>();
  expectTypeOf<Accepts<{ apply(): Promise<number> }>>().toEqualTypeOf<false>();
  expectTypeOf<Accepts<{ since: 2; apply(): void }>>().toEqualTypeOf<false>();
});

test("a durable machine refuses an index", () => {
  const indexed = { rows: table().index("byZone", ["zone"]) };
  expect(() => defineDurableMachine({ tables: indexed, commands: {} })).toThrow("needs defineDatabase");
});

test("a change lists its input, its result and its rows, also for a protobuf input", async () => {
  const machine = defineDatabase({
    tables,
    commands: {
      move: {
        input: ConfStateSchema,
        apply({ accounts }, { voters }) {
          accounts.put("a", 0);
          accounts.put("b", voters.length);
          return accounts.delete("a");
        },
      },
    },
  });
  await using cluster = await testCluster({ machine });
  const feed = cluster.node(2).changes();
  await cluster.node(1).commands.move({ voters: [7n] });
  const { value } = await cluster.run(feed.next());
  expect(value).toMatchObject({
    command: "move",
    input: create(ConfStateSchema, { voters: [7n] }),
    result: true,
  });
  expect(value.rows).toEqual([
    { table: "accounts", key: "a", deleted: true, value: undefined },
    { table: "accounts", key: "b", deleted: false, value: 1 },
  ]);
  expectTypeOf<Change<typeof machine>["rows"][number]["value"]>().toEqualTypeOf<number | undefined>();
});

test("a handler sees the entries in flight, but not one that the log has refused", async () => {
  await using cluster = await testCluster({ machine: bank(0), size: 1 });
  const { commands, machine, raft } = await cluster.leader();
  await commands.deposit({ name: "ada", amount: 1 });
  const outcomes = [1n, 2n, 2n].map((offset, at) => {
    const position = { index: machine.appliedIndex + offset, term: raft.term, maxBytes: 1_000 };
    return decodeWrites(machine.evaluate?.(request(BigInt(at)), position) as Uint8Array)?.outcome;
  });
  expect(outcomes).toEqual([11, 21, 21].map((balance) => expect.stringContaining(`"balance":${balance}`)));
});

test("the metrics count the commands of a database, and not its upkeep", async () => {
  const backfills = { visit: { table: "accounts", apply() {} } } as const;
  const machine = defineDatabase({ tables, commands: { ping: { apply() {} } }, backfills });
  await using cluster = await testCluster({ machine, upgradeFrom: bank(0), size: 1 });
  const node = await cluster.upgrade(1);
  const metrics = new CommandMetrics();
  node.machine.commandMetrics = metrics;
  await Promise.all([node.commands.ping(), node.waitForBackfill("visit")]);
  expect([...metrics.byName.keys()]).toEqual(["ping"]);
});

test("a database decodes the command of a log entry, and no other entry", () => {
  const decoded = [request(1n), encodeBeginning(), Buffer.from("text")].map((data) =>
    bank(0).decodeCommand(data),
  );
  expect(decoded).toEqual([{ name: "deposit", input: { name: "ada", amount: 10 } }, undefined, undefined]);
});

test("an entry has no effect on another state than its own, and cannot be proposed", async () => {
  await using cluster = await testCluster({ machine: bank(0), size: 1 });
  const { commands, machine, raft } = await cluster.leader();
  await commands.deposit({ name: "ada", amount: 1 });
  const evaluateAt = (offset: bigint, request: Uint8Array) =>
    machine.evaluate?.(request, { index: machine.appliedIndex + offset, term: raft.term, maxBytes: 1_000 });
  // The leader believes that an entry is in flight, while a membership change takes its index.
  const phantom = evaluateAt(1n, request(1n));
  await cluster.run(raft.addLearner(2n, "node-2:1", { force: true }));
  expect((await commands.deposit({ name: "ada", amount: 1 })).balance).toBe(2);
  expect(decodeWrites(phantom as Uint8Array)?.changes).toHaveLength(1);
  await expect(cluster.run(raft.propose(phantom as Uint8Array))).rejects.toThrow("only the leader");
  const index = machine.appliedIndex + 1n;
  const [first, second] = [evaluateAt(1n, request(2n)), evaluateAt(2n, request(3n))];
  const [outcome] = await machine.apply(
    [{ index: index + 1n, term: raft.term, data: second as Uint8Array }],
    index + 1n,
  );
  expect([first instanceof Uint8Array, `${outcome}`, machine.state.accounts.get("ada")]).toEqual([
    true,
    "S",
    2,
  ]);
});

test("a new database takes commands while a member has never started", async () => {
  await using cluster = await testCluster({ machine: bank(0) });
  cluster.crash(followerOf((await cluster.leader()).id));
  expect((await (await cluster.leader()).commands.deposit({ name: "ada", amount: 1 })).balance).toBe(1);
});

test("a port of the application's own can serialize a leader's request, and send it as base64", async () => {
  const { commands, world } = await standalone(bank(0));
  world.write = (data) => world.apply(Buffer.from(deserialize(serialize(data)).toString("base64"), "base64"));
  expect(await commands.deposit({ name: "ada", amount: 1 })).toMatchObject({ balance: 1 });
});
