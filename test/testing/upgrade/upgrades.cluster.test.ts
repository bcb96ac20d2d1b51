// Replays and migrates the folders and backups that real nodes have written.

import { readdirSync, readFileSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { expect, test, vi } from "vitest";
import { z } from "zod";
import {
  defineMachine,
  embedRaftNode,
  type Logger,
  type Machine,
  restoreBackup,
  saveBackup,
} from "../../../src/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { replay } from "../../../src/testing.js";
import { runInProcess } from "../../cli/recorded-output.js";
import {
  asDatabase,
  broken,
  durableFromTheStart,
  first,
  inCents,
  inMemory,
  inTables,
  rescaled,
  withTables,
} from "../../database/command-machines/migration/releases.js";
import { releasedFolder } from "../../server/old-versions/released-folders.js";
import { freePorts } from "../../support/ports.js";
import { propertyRuns } from "../../support/property.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

const members = (await freePorts(1)).map((port) => ({ id: 1, address: `127.0.0.1:${port}` }));
const PATIENT = { deadlineMs: 60_000 };

function start<M extends Machine>(machine: M, dataDir: string, clusterId = "bank", logger = SILENT) {
  return embedRaftNode({ id: 1, clusterId, members, tickIntervalMs: 10, dataDir, machine, logger });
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
  const property = fc.property(orders, async (order) => {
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

const withBank = { initial: { cents: new Map(), bank: "second" }, commands: {} };

/** Starts a release, and returns the names about which it warns. */
async function undeclaredBy(machine: Machine, dataDir: string, clusterId?: string): Promise<unknown[]> {
  const warn = vi.fn<Logger["warn"]>();
  await using replica = await start(machine, dataDir, clusterId, { ...SILENT, warn });
  await replica.read(() => {}, PATIENT);
  await replica.node.takeSnapshot();
  return warn.mock.calls.flatMap(([fields]) => Reflect.get(fields, "names") ?? []);
}

test.each<[string, Machine, Machine]>([
  ["field", first, defineMachine(withBank)],
  ["table", withTables("balances", "fees"), withTables("cents")],
])("data in an undeclared %s is kept, and every start and replay warn", async (_, upgradeFrom, machine) => {
  const dir = await folderOf(upgradeFrom, 8);
  const warn = vi.fn<Logger["warn"]>();
  await replay(dir, { machine, upgradeFrom, logger: { ...SILENT, warn } });
  expect(warn).toHaveBeenCalledExactlyOnceWith(expect.anything(), expect.stringContaining('"balances"'));
  for (let starts = 0; starts < 2; starts += 1)
    expect(await undeclaredBy(machine, dir)).toEqual(["balances"]);
  expect(await depositWith(upgradeFrom, dir)).toBe(37);
});

test("a field that only the log knows causes a warning, but one that a command has added does not", async () => {
  const releaseWith = (initial: Record<string, number>) =>
    defineMachine({
      initial,
      commands: { deposit: { input: z.unknown(), apply: (state) => (state["added"] = 1) } },
    });
  const dir = await folderOf(releaseWith({ plans: 1 }));
  rmSync(join(dir, "snapshots"), { recursive: true });
  for (let starts = 0; starts < 2; starts += 1)
    expect(await undeclaredBy(releaseWith({ coupons: 1 }), dir)).toEqual(["plans"]);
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

const renamedInMemory = defineMachine({
  ...withBank,
  commands: { deposit: { input: z.unknown(), apply: ({ cents }) => void cents.set("ada", 1) } },
  queries: { balance: () => 0 },
});

test.each<[string, Machine, Machine]>([
  ["memory", first, renamedInMemory],
  ["durable", durableFromTheStart(), withTables("cents")],
])("a release with other names can be rolled back (%s)", async (name, right, wrong) => {
  for (const format of [2, 3, 4] as const) {
    const dir = releasedFolder(format, name);
    await depositWith(wrong, dir, "typed");
    // A machine in memory also replays the deposit of the wrong release.
    expect(await depositWith(right, dir, "typed")).toBe(name === "memory" ? 9 : 8);
  }
});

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

test.each<[string, Machine, Machine]>([
  ["tables that become a database", durableFromTheStart(), asDatabase(durableFromTheStart())],
  ["a state in memory that becomes a database", first, asDatabase(first)],
  ["a database", asDatabase(), asDatabase()],
])("replay checks the invariant on %s", async (_, upgradeFrom, machine) => {
  const invariant = (state: unknown): boolean => Object(state).balances.get("ada") === 3_600;
  const report = await replay(await folderOf(upgradeFrom), { machine, upgradeFrom, invariant });
  expect(report).toMatchObject({ commands: 8 });
});

test("replay accepts a release that deletes previous, although the log still has its commands", async () => {
  const upgradeFrom = asDatabase(durableFromTheStart());
  const dir = await folderOf(durableFromTheStart());
  await depositWith(upgradeFrom, dir);
  const invariant = (state: unknown): boolean => Object(state).balances.get("ada") === 3_700;
  await replay(dir, { machine: asDatabase(), upgradeFrom, invariant });
  await expect(
    replay(await folderOf(durableFromTheStart()), { machine: asDatabase(), upgradeFrom }),
  ).rejects.toThrow("as `previous`");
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
