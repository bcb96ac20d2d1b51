// Replays and migrates the folders and backups that real nodes have written.

import { cpSync, readdirSync, readFileSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import fc from "fast-check";
import { expect, test } from "vitest";
import { z } from "zod";
import {
  defineDurableMachine,
  defineMachine,
  embedRaftNode,
  type Machine,
  openMachine,
  restoreBackup,
  saveBackup,
  table,
} from "../../../src/index.js";
import { replay } from "../../../src/testing.js";
import { runInProcess } from "../../cli/recorded-output.js";
import {
  broken,
  durableFromTheStart,
  first,
  inCents,
  inMemory,
  inTables,
  rescaled,
  withTables,
} from "../../machine/releases.js";
import { copyState, standalone } from "../../machine/support.js";
import { freePorts } from "../../support/ports.js";
import { propertyRuns } from "../../support/property.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { releasedFolder } from "./released-folders.js";

const members = (await freePorts(1)).map((port) => ({ id: 1, address: `127.0.0.1:${port}` }));
const PATIENT = { deadlineMs: 60_000 };

function start<M extends Machine>(machine: M, dataDir: string, clusterId = "bank") {
  return embedRaftNode({ id: 1, clusterId, members, tickIntervalMs: 10, dataDir, machine });
}

/** Deposits the amounts 1 to 8, and returns the folder of the stopped node. */
async function folderOf(machine: Machine, compactAfter?: number): Promise<string> {
  const dataDir = temporaryFolder();
  await using replica = await start(machine, dataDir);
  const { deposit } = replica.commands;
  for (let amount = 1; amount <= 8; amount += 1) {
    await deposit?.({ name: "ada", amount }, PATIENT);
    if (amount !== compactAfter) continue;
    await replica.node.takeSnapshot();
    await replica.node.compact();
  }
  return dataDir;
}

function filesIn(dir: string): string[][] {
  const paths = readdirSync(dir, { recursive: true, encoding: "utf8" }).map((name) => join(dir, name));
  return paths.map((path) => [path, statSync(path).isFile() ? readFileSync(path, "base64") : ""]);
}

/** Both releases write the same values and return the same results, so only their states differ. */
function filing(keyOf: (amount: number) => "low" | "high") {
  return defineMachine({
    initial: () => ({ low: new Set<number>(), high: new Set<number>() }),
    commands: {
      deposit: {
        input: z.object({ amount: z.number() }),
        apply: (state, { amount }) => void state[keyOf(amount)].add(amount),
      },
    },
  });
}

test.each<[string, Machine, Machine, number | undefined, number]>([
  ["a whole log", first, inMemory((amount) => Math.min(amount, 4)), undefined, 5],
  ["a snapshot and its log", first, inMemory(() => 0), 2, 3],
  ["tables", durableFromTheStart(1), durableFromTheStart(2), undefined, 1],
  [
    "values that only move",
    filing(() => "low"),
    filing((amount) => (amount < 4 ? "low" : "high")),
    undefined,
    4,
  ],
])(
  "replay names the first command that differs in %s, and changes no file",
  async (_, upgradeFrom, machine, compactAfter, amount) => {
    const dir = await folderOf(upgradeFrom, compactAfter);
    const before = filesIn(dir);
    expect(await replay(dir, { machine: upgradeFrom, upgradeFrom })).toMatchObject({
      commands: 8 - (compactAfter ?? 0),
    });
    await expect(replay(dir, { machine, upgradeFrom })).rejects.toThrow(
      new RegExp(`command deposit.*amount: ${amount} `),
    );
    expect(filesIn(dir)).toEqual(before);
  },
);

const ignoringDeposits = { deposit: { input: z.unknown(), apply: () => {} } };
const withRate = defineMachine({ initial: { rate: 5 }, commands: ignoringDeposits });

test("replay checks the invariant on what the new release restores from its own snapshot", async () => {
  const machine = defineMachine({
    initial: { rate: 5 },
    commands: ignoringDeposits,
    snapshot: () => ({}),
    restore: (saved) => ({ rate: 0, ...saved }),
  });
  await expect(
    replay(await folderOf(withRate), { machine, upgradeFrom: withRate, invariant: ({ rate }) => rate === 5 }),
  ).rejects.toThrow(/invariant.*snapshot/);
});

test("replay accepts a new field whose initial value differs at each start", async () => {
  let starts = 0;
  const machine = defineMachine({ initial: () => ({ rate: 5, id: starts++ }), commands: ignoringDeposits });
  expect(await replay(await folderOf(withRate), { machine, upgradeFrom: withRate })).toMatchObject({
    commands: 8,
  });
});

test("replay migrates a copy of the tables if the log is compacted, and refuses a running node", async () => {
  const upgradeFrom = durableFromTheStart();
  const dir = await folderOf(upgradeFrom);
  const options = { machine: rescaled(upgradeFrom), upgradeFrom };
  {
    await using replica = await start(upgradeFrom, dir);
    await replica.queries.scale(undefined, PATIENT);
    await replica.node.compact();
    await expect(replay(dir, options)).rejects.toThrow("stop the node");
  }
  const before = filesIn(dir);
  expect(await replay(dir, options)).toMatchObject({ commands: 0 });
  expect(filesIn(dir)).toEqual(before);
  await expect(replay(dir, { machine: first, upgradeFrom: first })).rejects.toThrow(
    "no state of this machine",
  );
});

/** Deposits 1 once the release has migrated the state, and returns the balance. */
async function depositWith(machine: Machine, dataDir: string, clusterId?: string): Promise<unknown> {
  await using replica = await start(machine, dataDir, clusterId);
  await replica
    .read(() => {}, PATIENT)
    .catch((error: unknown) => Promise.reject(replica.node.failure ?? error));
  await expect.poll(() => replica.stateMachine.commandFormats?.allowed ?? 1).toBe(machine.version);
  await replica.commands["deposit"]?.({ name: "ada", amount: 1 }, PATIENT);
  return await Reflect.get(replica.queries, "balance")("ada", PATIENT);
}

test("releases that start in any order keep every deposit, or refuse the folder and leave the state alone", async () => {
  // A release may follow those whose history is the beginning of its own.
  const releases: [history: string, Machine][] = [
    ["memory", first],
    ["memory, unchanged", inMemory(undefined, 2)],
    ["memory, memory", inCents()],
    ["memory, tables", inTables()],
    ["memory, tables, tables", rescaled()],
    ["tables", durableFromTheStart()],
    ["tables, tables", rescaled(durableFromTheStart())],
  ];
  const orders = fc.array(fc.constantFrom(...releases.keys()), { minLength: 5, maxLength: 5 });
  const property = fc.asyncProperty(orders, async (order) => {
    const dir = temporaryFolder();
    let [deployed, balance] = ["", 0];
    for (const [history, machine] of order.map((at) => releases[at] ?? expect.fail())) {
      if (history.startsWith(deployed)) {
        [deployed, balance] = [history, balance + 1];
        expect(await depositWith(machine, dir)).toBe(balance);
        continue;
      }
      const before = filesIn(dir).filter(([path]) => !path?.startsWith(join(dir, "log")));
      await expect(start(machine, dir)).rejects.toThrow(/release/);
      expect(filesIn(dir).filter(([path]) => !path?.startsWith(join(dir, "log")))).toEqual(before);
    }
  });
  const examples: [number[]][] = [[[0, 5, 3, 0, 2, 4, 3, 4]], [[0, 2, 1, 2]], [[0, 1, 2, 1]]];
  await fc.assert(property, { ...propertyRuns(5), examples });
});

const onlyCents = defineMachine({ initial: { cents: new Map() }, commands: {} });
const withBank = { initial: { cents: new Map(), bank: "second" }, commands: {} };

test.each<[string, Machine, Machine]>([
  ["its predecessor in memory", first, onlyCents],
  ["a predecessor with which it shares a field", first, defineMachine(withBank)],
  ["a predecessor with which it shares a table", withTables("balances", "fees"), withTables("cents", "fees")],
  [
    "its predecessor with tables",
    durableFromTheStart(),
    defineDurableMachine({ version: 2, tables: { cents: table() }, commands: {} }),
  ],
  [
    "the first of three definitions",
    inCents(),
    defineMachine({ ...withBank, previous: defineMachine(withBank), migrate: () => {} }),
  ],
])("a release with the same kind of storage is refused if it lacks %s", async (_, deployed, wrong) => {
  const dir = temporaryFolder();
  await depositWith(deployed, dir);
  await expect(start(wrong, dir).then((replica) => replica.close())).rejects.toThrow(/balances.*`previous`/);
  expect(await depositWith(deployed, dir)).toBe(2);

  const [file, dataDir] = [join(temporaryFolder(), "backup"), join(temporaryFolder(), "restored")];
  const source = await start(deployed, dir);
  await saveBackup(source, file, PATIENT).finally(() => source.close());
  await restoreBackup(file, { id: 1, members, clusterId: "restored", dataDir });
  await expect(start(wrong, dataDir, "restored").then((replica) => replica.close())).rejects.toThrow(
    /balances.*`previous`/,
  );
  expect(await depositWith(deployed, dataDir, "restored")).toBe(3);
});

test.each<[string, Machine]>([
  ["replaces an unused field", defineMachine({ initial: { balances: new Map(), rate: 1 }, commands: {} })],
  [
    "converts snapshots itself",
    defineMachine({ initial: { cents: 0 }, restore: () => ({ cents: 1 }), commands: {} }),
  ],
])("a release that %s opens the folder", async (_, machine) => {
  const dir = temporaryFolder();
  await depositWith(first, dir);
  await expect(openMachine(machine, { dir: join(dir, "state") })).resolves.toMatchObject({ machine });
});

test.each<[string, Machine[]]>([
  ["rename an empty table", [withTables("balances", "fees"), withTables("balances", "rates")]],
  [
    "add a table and are rolled back",
    [withTables("balances"), withTables("fees", "balances"), withTables("balances")],
  ],
  [
    "retire a table and add another later",
    [withTables("fees", "balances"), withTables("balances"), withTables("balances", "rates")],
  ],
])("releases that %s need no migration", async (_, releases) => {
  const dir = temporaryFolder();
  let balance: unknown;
  for (const machine of releases) balance = await depositWith(machine, dir);
  expect(balance).toBe(2);
});

const manyAccounts = defineMachine({
  initial: { balances: new Map(Array.from({ length: 100 }, (_, at) => [`${at}`, 0])) },
  commands: ignoringDeposits,
});

test.each<[string, Machine, Machine]>([
  ["a field", first, defineMachine(withBank)],
  ["a field with a large initial value", manyAccounts, defineMachine(withBank)],
  ["a table", withTables("balances"), withTables("cents")],
])("a release that lacks %s is refused after a crash at the first deposit", async (_, deployed, wrong) => {
  for (const earlierBatches of [0, 10]) {
    const [dir, crashed] = [temporaryFolder(), temporaryFolder()];
    const { commands, world } = await standalone(deployed, { dir });
    for (let batch = 0; batch < earlierBatches; batch += 1) await world.apply(Buffer.from("no command"));
    await commands["deposit"]?.({ name: "ada", amount: 1 });
    cpSync(dir, crashed, { recursive: true });
    await expect(openMachine(wrong, { dir: crashed })).rejects.toThrow(/balances.*`previous`/);
  }
});

test.each<[string, Machine[], boolean]>([
  ["has renamed", [withTables("cents"), withTables("cents")], true],
  ["has retired", [withTables("fees"), withTables("fees", "rates"), withTables("fees", "rates")], false],
])(
  "a lagging replica checks a snapshot with the first data of a table that it %s",
  async (_, releases, isWrong) => {
    const [dir, deployed] = [temporaryFolder(), withTables("balances", "fees")];
    await (await standalone(deployed, { dir })).stateMachine.close();
    const leader = await standalone(deployed);
    await leader.commands["deposit"]?.({ name: "ada", amount: 1 });
    for (const machine of releases) {
      const lagging = await openMachine(machine, { dir });
      const restoring = copyState(leader.stateMachine, lagging).finally(() => lagging.close());
      await (isWrong
        ? expect(restoring).rejects.toThrow(/balances.*`previous`/)
        : expect(restoring).resolves.toBeUndefined());
    }
  },
);

test("a rebuilt replica no longer needs a table that only it had filled", async () => {
  const dir = temporaryFolder();
  const leader = await standalone(withTables("balances"));
  const diverged = await standalone(withTables("cents", "balances"), { dir });
  for (const { commands } of [leader, diverged]) await commands["deposit"]?.({ name: "ada", amount: 1 });
  await copyState(leader.stateMachine, diverged.stateMachine);
  await diverged.stateMachine.close();
  const { queries } = await standalone(withTables("balances", "rates"), { dir });
  expect(await Reflect.get(queries, "balance")("ada")).toBe(1);
});

const renamedInMemory = defineMachine({
  ...withBank,
  commands: { deposit: { input: z.unknown(), apply: ({ cents }) => void cents.set("ada", 1) } },
  queries: { balance: () => 0 },
});

test.each<[string, Machine, Machine]>([
  ["memory", first, renamedInMemory],
  ["durable", durableFromTheStart(), withTables("cents")],
])(
  "a wrong release can be rolled back if the folder had no record of names (%s)",
  async (name, right, wrong) => {
    const [lost, released] = [await folderOf(right), releasedFolder(2, name)];
    rmSync(join(lost, "state", "program.json"));
    await depositWith(wrong, lost);
    await depositWith(wrong, released, "typed");
    // A machine in memory also replays the deposit of the wrong release.
    const added = name === "memory" ? 2 : 1;
    expect([await depositWith(right, lost), await depositWith(right, released, "typed")]).toEqual([
      36 + added,
      7 + added,
    ]);
  },
);

test.each<[string, Machine, Machine]>([
  ["memory", durableFromTheStart(), inTables()],
  ["durable", inTables(), durableFromTheStart()],
  ["migrated-in-memory", first, inCents()],
  ["migrated-to-tables", first, inTables()],
  ["migrated-to-tables", durableFromTheStart(), rescaled()],
])("the folder %s of format 2 survives a wrong release (case %#)", async (name, wrong, right) => {
  const dir = releasedFolder(2, name);
  // After this many deaths, a node would advise to skip the entry.
  for (let starts = 0; starts < 5; starts += 1)
    await expect(depositWith(wrong, dir, "typed")).rejects.toThrow(/release|previous|this machine keeps/);
  expect(await depositWith(right, dir, "typed")).toBe(8);
});

// The folder has a snapshot with the deposit 1, and a log with the deposit 2, a migration, and the deposit 4.
test.each([
  ["a restart applies it", false, 8],
  ["skipping it keeps the migration that follows", true, 6],
])("a node waits at a command of format 2 that overflows the stack, and %s", async (_, skips, balance) => {
  const descend = (): number => descend() + 1;
  const tooDeep = inCents("EUR", inMemory(descend));
  const dir = releasedFolder(2, "migrated-in-memory");
  {
    await using replica = await start(tooDeep, dir, "typed");
    await expect.poll(() => replica.node.impairment?.kind).toBe("poisonEntry");
    const index = `${replica.node.impairment?.index}`;
    const advice = (await runInProcess("doctor", "--endpoints", members[0]?.address ?? "")).lines.join("\n");
    expect(advice).toContain("may have acknowledged");
    expect(advice).not.toContain("skip-entry");
    if (skips) await runInProcess("skip-entry", index, "--endpoints", members[0]?.address ?? "");
  }
  expect(await depositWith(skips ? tooDeep : inCents(), dir, "typed")).toBe(balance);
});

test("status and doctor report a failed migration", async () => {
  await using replica = await start(inTables(broken), await folderOf(first));
  const outputOf = async (command: string): Promise<string> =>
    (await runInProcess(command, "--endpoints", members[0]?.address ?? "")).lines.join("\n");
  await expect.poll(() => outputOf("status")).toContain("1 (migration failed)");
  await expect.poll(() => outputOf("doctor")).toMatch(/no exchange rate.*roll all nodes back/s);
  expect(await replica.queries.balance("ada")).toBe(36);
});

test("replay names upgradeFrom if that release is older than the data", async () => {
  const machine = inTables();
  const dir = await folderOf(first);
  const replica = await start(machine, dir);
  await replica.commands.ping(undefined, PATIENT).finally(() => replica.close());
  await expect(replay(dir, { machine, upgradeFrom: first })).rejects.toThrow("upgradeFrom cannot read");
});

test("the backup of a state in memory can be replayed, and restored into tables", async () => {
  const file = join(temporaryFolder(), "backup");
  const old = await start(first, await folderOf(first));
  await saveBackup(old, file, PATIENT).finally(() => old.close());
  const options = { machine: inTables(), upgradeFrom: first };
  await replay(file, { ...options, invariant: ({ balances }) => balances.get("ada") === 3_600 });
  await expect(replay(file, { ...options, invariant: () => false })).rejects.toThrow("invariant");
  await expect(replay(file, { ...options, machine: inTables(broken) })).rejects.toThrow("no exchange rate");

  const dataDir = join(temporaryFolder(), "restored");
  await restoreBackup(file, { id: 1, members, clusterId: "restored", dataDir });
  // A second run of the migration would throw.
  for (const machine of [inTables(), inTables(broken)]) {
    await using replica = await start(machine, dataDir, "restored");
    await replica.commands.ping(undefined, PATIENT);
    expect(await replica.queries.balance("ada")).toBe(36);
  }
});
