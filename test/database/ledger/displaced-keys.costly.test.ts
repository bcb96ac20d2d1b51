// Idempotency keys whose results have made room for newer ones: a database has their receipts, and the other kinds their hashes.

import assert from "node:assert";
import { describe, expect, test } from "vitest";
import { z } from "zod";
import { formatWith } from "../../../src/database/formats.js";
import {
  defineDatabase,
  defineDurableMachine,
  defineMachine,
  type Machine,
  openMachine,
  reject,
  table,
} from "../../../src/database/index.js";
import { DisplacedKeys } from "../../../src/database/ledger/displaced-keys.js";
import { ensureIdempotencyKey } from "../../../src/protocol/retry-safety.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type { StateMachine } from "../../../src/raft/runtime/ports/state-machine.js";
import { testCluster } from "../../../src/testing.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { copyState, standalone } from "../support.js";

const MINUTE_MS = 60_000;
const DAY_MS = 24 * 60 * MINUTE_MS;
const OLDER_MEMBER = { format: formatWith("database") };
const RESULT_GONE = { code: "invalidArgument", outcome: "unknown", mayBeApplied: false };

const amount = z.number().int();
const others = {
  report: { input: z.number(), apply: (_: unknown, length: number) => "x".repeat(length) },
  refuse: { apply: () => reject("notFound", "no such account") },
  fail: {
    apply() {
      throw new Error("broken");
    },
  },
};
const withTables = { tables: { totals: table<string, number>() } };

const inMemory = defineMachine({
  initial: { total: 0 },
  commands: { ...others, charge: { input: amount, apply: (state, cents) => (state.total += cents) } },
});
const durable = defineDurableMachine({
  ...withTables,
  commands: { ...others, charge: { input: amount, apply: ({ totals }, cents) => add(totals, cents) } },
});
const databaseAfter = (earlier: { readonly previous?: Machine }) =>
  defineDatabase({
    ...earlier,
    ...withTables,
    commands: { ...others, charge: { input: amount, apply: ({ totals }, cents) => add(totals, cents) } },
  });
const database = databaseAfter({});

function add(
  totals: { get(key: string): number | undefined; put(key: string, value: number): void },
  cents: number,
) {
  const total = (totals.get("ada") ?? 0) + cents;
  totals.put("ada", total);
  return total;
}

type Commands = Readonly<
  Record<"charge" | "report" | "refuse" | "fail", (input?: unknown, options?: object) => Promise<unknown>>
>;

let reports = 0;

/** Fills the room for results. */
async function displaceResults({ report }: Commands): Promise<void> {
  for (const _ of Array(3)) await report(12_000_000, { idempotencyKey: `report-${reports++}` });
}

async function open(machine: Machine, options?: Parameters<typeof standalone>[1]) {
  const node = await standalone(machine, options);
  if (machine === database) node.world.format = options?.format ?? formatWith("lateReceipts");
  const commands: Commands = Object(node.commands);
  /** Only the first five minutes of a pause count. */
  const pass = async (durationMs: number): Promise<void> => {
    for (let leftMs = durationMs; leftMs > 0; leftMs -= 5 * MINUTE_MS) {
      node.world.timeMs += Math.min(leftMs, 5 * MINUTE_MS);
      await commands.report(0);
    }
  };
  return { ...node, commands, pass };
}

async function recordsOf(stateMachine: StateMachine): Promise<unknown[]> {
  const contents = await stateMachine.contents?.();
  assert(contents !== undefined);
  const records = [...(await contents.records)];
  contents.release?.();
  return records;
}

function callKey(): string {
  return ensureIdempotencyKey(Object({}), new Headers(), 10_000) ?? "";
}

describe.each<[string, Machine]>([
  ["a machine in memory", inMemory],
  ["a durable machine", durable],
  ["a database", database],
])("%s", (_, machine) => {
  test("refuses a retry whose result is gone for 24 hours, and accepts new keys", async () => {
    const { commands, pass } = await open(machine);
    const charge = (idempotencyKey: string) => commands.charge(100, { idempotencyKey });
    await charge("first");
    await displaceResults(commands);
    await expect(charge("first")).rejects.toMatchObject(RESULT_GONE);
    expect(await charge("second")).toBe(200);
    await pass(DAY_MS);
    await expect(charge("first")).rejects.toMatchObject(RESULT_GONE);
    await pass(1);
    expect(await charge("first")).toBe(300);
  });

  test("keeps the key of a rejected command, but not that of a failed one", async () => {
    const { commands } = await open(machine);
    await expect(commands.refuse(undefined, { idempotencyKey: "rejected" })).rejects.toThrow(
      "no such account",
    );
    await expect(commands.fail(undefined, { idempotencyKey: "failed" })).rejects.toThrow("broken");
    await displaceResults(commands);
    await expect(commands.charge(100, { idempotencyKey: "rejected" })).rejects.toMatchObject(RESULT_GONE);
    expect(await commands.charge(100, { idempotencyKey: "failed" })).toBe(100);
  });

  test("does not call a retry unapplied if it is refused before it reaches the leader", async () => {
    const { commands } = await open(machine);
    await commands.charge(100, { idempotencyKey: "first" });
    await displaceResults(commands);
    const refused = (idempotencyKey: string) => commands.charge(() => {}, { idempotencyKey });
    await expect(refused("first")).rejects.toMatchObject({ outcome: "unknown" });
    await expect(refused("unused")).rejects.toMatchObject({ outcome: "notApplied" });
  });

  test("keeps such keys in its snapshots and its folder", async () => {
    const dir = temporaryFolder();
    const first = await open(machine, { dir });
    await first.commands.charge(100, { idempotencyKey: "first" });
    await displaceResults(first.commands);
    const restored = await open(machine);
    await copyState(first.stateMachine, restored.stateMachine);
    await first.stateMachine.close();
    for (const { commands } of machine === inMemory ? [restored] : [restored, await open(machine, { dir })])
      await expect(commands.charge(100, { idempotencyKey: "first" })).rejects.toMatchObject(RESULT_GONE);
  });
});

describe("a machine that replicates commands", () => {
  test("replays the log of an earlier format with the repetition that it has applied", async () => {
    const { commands, stateMachine, replayInto } = await open(inMemory, { format: formatWith("splitState") });
    await commands.charge(100, { idempotencyKey: "first" });
    await displaceResults(commands);
    await commands.charge(100, { idempotencyKey: "first" });
    const replayed = await openMachine(inMemory, { logger: SILENT });
    await replayInto(replayed);
    expect([stateMachine.state, replayed.state]).toEqual([{ total: 200 }, { total: 200 }]);
  });

  test("enables no newer format beside a member that supports only those of databases", async () => {
    const { commands, stateMachine, world } = await open(durable, { format: formatWith("splitState") });
    world.format = formatWith("indexOptions");
    await commands.charge(100);
    expect(stateMachine.ledger.format).toBe(formatWith("splitState"));
  });

  test("keeps exactly the latest million of such keys, also after it has loaded them", () => {
    const first = new DisplacedKeys(() => {});
    for (let key = 0; key < 1_000_000; key += 1) first.add({ key: `${key}`, timeMs: key }, key);
    const keys = new DisplacedKeys(() => {});
    keys.load(new Map(first.buckets()));
    for (let key = 1_000_000; key < 1_000_010; key += 1) keys.add({ key: `${key}`, timeMs: key }, key);
    for (let key = 0; key < 1_001_000; key += key < 20 ? 1 : 97)
      assert.equal(keys.has(`${key}`, 1_000_010), key >= 10 && key < 1_000_010, `key ${key}`);
    keys.expire(1_000_010 + DAY_MS);
    expect([...keys.buckets()]).toEqual([]);
  });

  test("keeps such keys when it becomes a database", async () => {
    const machine = databaseAfter({ previous: durable });
    await using cluster = await testCluster({ machine, upgradeFrom: durable, size: 1, logger: SILENT });
    await cluster.node(1).commands.charge(100, { idempotencyKey: "first" });
    await displaceResults(Object(cluster.node(1).commands));
    const node = await cluster.upgrade(1);
    await cluster.until(() => node.machine.ledger.isDatabase);
    const { commands } = await cluster.restart(1);
    await expect(commands.charge(100, { idempotencyKey: "first" })).rejects.toMatchObject(RESULT_GONE);
    expect(await commands.charge(100)).toBe(200);
    await expect(cluster.downgrade(1)).rejects.toThrow("cannot go back");
  });
});

describe("the receipts of a database", () => {
  test("last ten minutes for a key that a transport has generated", async () => {
    const { commands, pass } = await open(database, OLDER_MEMBER);
    const options = { idempotencyKey: callKey() };
    await commands.charge(100, options);
    await displaceResults(commands);
    await pass(10 * MINUTE_MS);
    await expect(commands.charge(100, options)).rejects.toMatchObject(RESULT_GONE);
    await pass(1);
    expect(await commands.charge(100, options)).toBe(200);
  });

  test("are equal after a replay and after a snapshot, and include those of the earlier format", async () => {
    const { commands, connect, entries, pass, replayInto, stateMachine, world } = await open(
      database,
      OLDER_MEMBER,
    );
    const keys: string[] = [];
    const charge = async (newKey: () => string, through: Commands = commands): Promise<void> => {
      for (const _ of Array(300)) {
        keys.push(newKey());
        await through.charge(1, { idempotencyKey: keys.at(-1) });
      }
    };
    const orderKey = (): string => `order-${keys.length}`;
    const count = (): number | undefined => stateMachine.database?.receipts?.count(Infinity);
    await charge(callKey);
    await pass(9 * MINUTE_MS);
    await charge(orderKey);
    world.format = formatWith("lateReceipts");
    await charge(orderKey, Object(connect().commands));
    expect(count()).toBe(600);

    await pass(5 * MINUTE_MS);
    for (const key of ["a", "b"]) await commands.report(12_000_000, { idempotencyKey: key });
    await charge(orderKey);
    await commands.report(12_000_000, { idempotencyKey: "c" });
    // The expired ones are gone, and some keys have got their receipts early, with a neighbour.
    expect(stateMachine.database?.receipts?.hasExpired).toBe(false);
    expect(count()).toBeGreaterThan(601);

    const restored = await open(database);
    await copyState(stateMachine, restored.stateMachine);
    const copied = entries.length;
    await displaceResults(commands);
    await replayInto(restored.stateMachine, copied);
    const replayed = await openMachine(database, { logger: SILENT });
    await replayInto(replayed);
    const [own, ...copies] = await Promise.all(
      [stateMachine, restored.stateMachine, replayed].map(recordsOf),
    );
    expect(copies).toEqual([own, own]);
    for (const idempotencyKey of keys.slice(300))
      await expect(restored.commands.charge(1, { idempotencyKey })).rejects.toMatchObject(RESULT_GONE);
  });

  test("level off under a lasting load beside an older member, without any sweep", async () => {
    const { commands, world, stateMachine } = await open(database, OLDER_MEMBER);
    const perMinute = 20;
    for (let minute = 0; minute < 60; minute += 1) {
      world.timeMs += MINUTE_MS;
      for (const _ of Array(perMinute)) await commands.charge(1, { idempotencyKey: callKey() });
      expect(stateMachine.database?.receipts?.count(Infinity)).toBeLessThanOrEqual(14 * perMinute);
    }
  });

  test("are removed when the database is idle, also by a later leader, and then nothing is written", async () => {
    await using cluster = await testCluster({ machine: database, logger: SILENT });
    const first = await cluster.leader();
    await Promise.all(
      Array.from({ length: 2_500 }, () => first.commands.charge(1, { idempotencyKey: callKey() })),
    );
    for (const _ of Array(34)) await first.commands.report(1_000_000, { idempotencyKey: callKey() });
    cluster.crash(first.id);
    const leader = await cluster.leader();
    const counts = () => cluster.nodes.map(({ machine }) => machine.database?.receipts?.count(Infinity));
    const wait = (minutes: number): Promise<void> => cluster.tick(minutes * 600);
    await wait(9);
    expect(counts().map((count = 0) => count > 2_500)).toEqual([true, true]);
    const after = leader.machine.appliedIndex;
    await wait(8);
    expect(counts()).toEqual([0, 0]);
    expect(leader.machine.history.next(after)).toBeUndefined();
    const { commit } = leader.raft;
    await wait(9);
    expect(leader.raft.commit).toBe(commit);
  });
});
