// Compares indexes and pages with a sorted scan, and counts the visits of a backfill, while releases, leaders and snapshots change.

import assert from "node:assert/strict";
import { Readable } from "node:stream";
import fc from "fast-check";
import { test } from "vitest";
import { z } from "zod";
import { NotYetReadable } from "../../src/machine/errors.js";
import { type Backfill, type DatabaseTransaction, defineDatabase, table } from "../../src/machine/index.js";
import { RecordKind } from "../../src/machine/records.js";
import { readRecords } from "../../src/machine/state/snapshot-body.js";
import type { NodeId } from "../../src/raft/core/types.js";
import { SILENT } from "../../src/raft/runtime/options.js";
import type { MachineContext, MachineDriver } from "../../src/testing/cluster/machine-driver.js";
import { TestCluster } from "../../src/testing/cluster/test-cluster.js";
import type { TestReplica } from "../../src/testing/cluster/test-replica.js";
import { typedDriver } from "../../src/testing/cluster/typed-driver.js";
import { collectBody } from "../../src/testing/memory-snapshots.js";
import { propertyRuns } from "../support/property.js";
import {
  type Fields,
  type Key,
  keys,
  type Row,
  rows,
  type Selection,
  select,
  selections,
  values,
} from "./index-model.js";

/** The name of an index is its fields. */
const INDEXES: readonly Fields[] = [["a"], ["a", "b"], ["b", "a"]];
/** With long values, a build or a backfill then takes several entries. */
const MAX_ENTRY_BYTES = 24 * 1024;
const PATIENT = { deadlineMs: 60_000 };

/** A row whose value is undefined is deleted. */
type Write = Row;

interface Source {
  range(options: object): Iterable<Row>;
}

interface Release {
  readonly indexes: readonly Fields[];
  readonly hasBackfill: boolean;
}

interface Sweep {
  /** Empty for the table itself. */
  readonly fields: Fields;
  readonly reverse: boolean;
  /** One is made after each row. */
  readonly writes: readonly Write[];
}

const plain = { items: table<Key, unknown>(), visits: table<Key, number>() };

function write({ items }: DatabaseTransaction<typeof plain>, [key, value]: Write): void {
  if (value === undefined) items.delete(key);
  else items.put(key, value);
}

const count: Backfill<typeof plain> = {
  table: "items",
  apply({ items, visits }, [key, value]) {
    visits.put(key, (visits.get(key) ?? 0) + 1);
    // Its own writes move the row in the indexes.
    items.put(key, { a: Object(value).b, b: Object(value).a });
  },
};

function sourceOf({ items }: { readonly items: Source }, fields: Fields): Source {
  return fields.length === 0 ? items : Object(items).index(fields.join());
}

function machineOf({ indexes, hasBackfill }: Release) {
  const items = indexes.reduce((each, fields) => Object(each).index(fields.join(), fields), plain.items);
  return defineDatabase({
    tables: { ...plain, items },
    commands: {
      write: { input: z.custom<Write>(), apply: write },
      sweep: {
        input: z.custom<Sweep>(),
        apply(tables, { fields, reverse, writes }) {
          const rowsAfter = (after?: Row): Row[] =>
            select([...tables.items.range()], fields, { reverse, after });
          let [expected] = rowsAfter();
          const remaining = [...writes];
          for (const row of sourceOf(tables, fields).range({ reverse })) {
            assert.deepEqual(row, expected);
            const next = remaining.shift();
            if (next !== undefined) write(tables, next);
            [expected] = rowsAfter(row);
          }
          assert.equal(expected, undefined);
        },
      },
    },
    queries: {
      all: ({ items, visits }) => ({ items: [...items.range()], visits: [...visits.range()] }),
      page: (tables, { fields, options }: { fields: Fields; options: object }) => [
        ...sourceOf(tables, fields).range(options),
      ],
    },
    ...(hasBackfill && { backfills: { count } }),
    changeHistory: { maxChanges: 0 },
  });
}

type Node = TestReplica<ReturnType<typeof machineOf>>;

function assertUnchangedRows(seen: readonly Row[], before: readonly Row[], writes: readonly Write[]): void {
  const changed = new Set(writes.map(([key]) => idOf(key)));
  const unchanged = (all: readonly Row[]): Row[] => all.filter(([key]) => !changed.has(idOf(key)));
  assert.deepEqual(unchanged(seen), unchanged(before));
}

function idOf(key: Key): string {
  return `${typeof key} ${key}`;
}

class Scenario implements AsyncDisposable {
  readonly #releases: Map<NodeId, Release>;
  /** The rows that have existed since before the backfill. */
  readonly lasting = new Set<string>();

  private constructor(
    readonly cluster: TestCluster<TestReplica>,
    releases: Map<NodeId, Release>,
  ) {
    this.#releases = releases;
  }

  static async start(seed: number, first: Release): Promise<Scenario> {
    const releases = new Map([1n, 2n, 3n].map((id) => [id, first]));
    const driverOf = (id: NodeId): MachineDriver<TestReplica> =>
      typedDriver(machineOf(releases.get(id) ?? first), SILENT);
    const next = { ...driverOf(1n), open: (context: MachineContext) => driverOf(context.id).open(context) };
    const limits = { maxProposalBytes: MAX_ENTRY_BYTES };
    const cluster = await TestCluster.start({ next }, { seed, limits, logger: SILENT });
    cluster.network.latencyMs = () => 30;
    return new Scenario(cluster, releases);
  }

  node(id: NodeId): Node {
    return Object(this.cluster.node(id));
  }

  async write(id: NodeId, writes: readonly Write[]): Promise<void> {
    this.#forgetDeleted(writes);
    await Promise.all(writes.map((each) => this.node(id).commands.write(each, PATIENT)));
  }

  /** The writes meet the builds and removals that the release begins. */
  async deploy(ids: readonly NodeId[], release: Release, rounds: readonly Write[][] = []): Promise<void> {
    for (const id of ids) {
      this.#releases.set(id, release);
      await this.cluster.restart(id);
    }
    for (const writes of rounds) await this.write((await this.cluster.leader()).id, writes);
  }

  /** Lets a few batches pass. Then the leader dies, with the next one in flight. */
  async killLeader(ticks: number): Promise<void> {
    const { id } = await this.cluster.leader();
    await this.cluster.tick(ticks);
    await this.cluster.restart(id);
  }

  /** Every node continues from a snapshot, and the isolated one is sent the leader's. */
  async snapshot(isolated: NodeId): Promise<void> {
    const { cluster } = this;
    cluster.partition([isolated]);
    await cluster.tick(2);
    await Promise.allSettled(cluster.nodes.map((node) => node.compact()));
    cluster.heal();
  }

  async sweep(at: number, sweep: Omit<Sweep, "fields">): Promise<void> {
    const { id } = await this.cluster.leader();
    this.#forgetDeleted(sweep.writes);
    await this.node(id).commands.sweep({ ...sweep, fields: this.#fieldsOf(id, at) }, PATIENT);
  }

  /** A backfill would change rows between the pages too, so the comparison leaves out those that it has visited meanwhile. */
  async page(id: NodeId, at: number, selection: Selection, limit: number, writes: Write[]): Promise<void> {
    const fields = this.#fieldsOf(id, at);
    const { queries } = this.node(id);
    const options = optionsOf(fields, selection);
    const before = await queries.all(undefined, PATIENT);
    const seen: Row[] = [];
    for (let page = 0; seen.length === page * limit; page += 1) {
      seen.push(
        ...(await queries.page({ fields, options: { ...options, limit, after: seen.at(-1) } }, PATIENT)),
      );
      await this.write(id, writes.slice(page, page + 1));
    }
    const visited = new Set(before.visits.map(([key]) => idOf(key)));
    const { visits } = await queries.all(undefined, PATIENT);
    const rewritten = visits.filter(([key]) => !visited.has(idOf(key)));
    assertUnchangedRows(seen, select(before.items, fields, options), [...writes, ...rewritten]);
  }

  /** On every node, also one that lags, an index is either not readable or complete. */
  compareIndexes(selection: Selection): void {
    for (const [id, { indexes }] of this.#releases) {
      const { state } = this.node(id).machine;
      const all = [...state.items.range()];
      for (const fields of [[], ...indexes]) {
        for (const options of [{}, optionsOf(fields, selection)]) {
          try {
            assert.deepEqual([...sourceOf(state, fields).range(options)], select(all, fields, options));
          } catch (error) {
            if (!(error instanceof NotYetReadable)) throw error;
          }
        }
      }
    }
  }

  /** Completes the upkeep of the last release. */
  async finish(indexes: readonly Fields[], kills: readonly number[]): Promise<void> {
    await this.deploy([1n, 2n, 3n], { indexes, hasBackfill: true });
    for (const ticks of kills) await this.killLeader(ticks);
    for (const id of this.#releases.keys()) {
      const node = this.node(id);
      await node.waitForBackfill("count");
      const states = (): string => String(node.machine.database?.catalog.indexes.map(({ state }) => state));
      await this.cluster.until(() => states() === String(indexes.map(() => "ready")));
      const { items, visits } = await node.queries.all(undefined, PATIENT);
      for (const fields of indexes)
        assert.deepEqual(
          await node.queries.page({ fields, options: {} }, PATIENT),
          select(items, fields, {}),
        );
      const visited = new Set(visits.map(([key]) => idOf(key)));
      assert.deepEqual(
        [
          ...visits.filter(([, times]) => times !== 1),
          ...[...this.lasting].filter((key) => !visited.has(key)),
        ],
        [],
      );
      assert.equal(await indexRecordsOn(node), indexes.flatMap((fields) => select(items, fields, {})).length);
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.cluster.close();
  }

  #fieldsOf(id: NodeId, at: number): Fields {
    return this.#releases.get(id)?.indexes[at] ?? [];
  }

  #forgetDeleted(writes: readonly Write[]): void {
    for (const [key, value] of writes) if (value === undefined) this.lasting.delete(idOf(key));
  }
}

/** The bounds of a selection are indexed values, so a table is read whole. */
function optionsOf(fields: Fields, { prefix, start, end, reverse }: Selection): Selection {
  if (fields.length === 0) return { reverse };
  const [first, from, to] = [prefix, start, end].map((bound) => bound?.slice(0, fields.length));
  return { prefix: first, start: from, end: to, reverse };
}

/** Also counts the records that a removed index has left behind. */
async function indexRecordsOn({ machine }: Node): Promise<number> {
  const snapshot = await machine.snapshot();
  const body = await collectBody((sink) => snapshot.write(sink)).finally(() => snapshot.release());
  let records = 0;
  for await (const batch of readRecords(Readable.from([body])))
    records += batch.filter(([key]) => key[0] === RecordKind.index).length;
  return records;
}

const ids = fc.constantFrom(1n, 2n, 3n);
const indexSets = fc.subarray([...INDEXES]);
const releases = fc.record({ indexes: indexSets, hasBackfill: fc.constantFrom(true, true, false) });
const writeLists = fc.array(fc.tuple(keys, fc.option(values, { nil: undefined, freq: 3 })), { maxLength: 3 });
const ticks = fc.integer({ min: 0, max: 3 });

/** Returns steps that print their arguments in a counterexample. */
function step<Args extends unknown[]>(
  name: string,
  args: fc.Arbitrary<Args>,
  run: (scenario: Scenario, ...args: Args) => Promise<void>,
): fc.Arbitrary<{ readonly run: (scenario: Scenario) => Promise<void> }> {
  return args.map((given) => ({
    run: (scenario) => run(scenario, ...given),
    toString: () => `${name}${fc.stringify(given)}`,
  }));
}

const steps = fc.oneof(
  step("write", fc.tuple(ids, writeLists), (scenario, ...args) => scenario.write(...args)),
  step(
    "deploy",
    fc.tuple(
      fc.shuffledSubarray([1n, 2n, 3n], { minLength: 1 }),
      releases,
      fc.array(writeLists, { maxLength: 12 }),
    ),
    (scenario, ...args) => scenario.deploy(...args),
  ),
  step("killLeader", fc.tuple(ticks), (scenario, wait) => scenario.killLeader(wait)),
  step("tick", fc.tuple(ticks), ({ cluster }, wait) => cluster.tick(wait)),
  step("snapshot", fc.tuple(ids), (scenario, id) => scenario.snapshot(id)),
  step(
    "sweep",
    fc.tuple(fc.nat(2), fc.record({ reverse: fc.boolean(), writes: writeLists })),
    (scenario, ...args) => scenario.sweep(...args),
  ),
  step(
    "page",
    fc.tuple(ids, fc.nat(2), selections, fc.integer({ min: 1, max: 7 }), writeLists),
    (scenario, ...args) => scenario.page(...args),
  ),
);

test("indexes and pages equal a sorted scan, and a backfill visits each row once", async () => {
  const property = fc.asyncProperty(
    fc.record({
      seed: fc.nat(),
      first: indexSets,
      last: indexSets,
      initial: rows,
      steps: fc.array(fc.tuple(steps, selections), { minLength: 10, maxLength: 20 }),
      kills: fc.array(ticks, { maxLength: 4 }),
    }),
    async ({ seed, first, last, initial, steps, kills }) => {
      await using scenario = await Scenario.start(seed, { indexes: first, hasBackfill: false });
      await scenario.write(1n, initial);
      for (const [key] of initial) scenario.lasting.add(idOf(key));
      for (const [{ run }, selection] of steps) {
        await run(scenario);
        scenario.compareIndexes(selection);
      }
      await scenario.finish(last, kills);
    },
  );
  // Each attempt of the shrinker would run a cluster.
  await fc.assert(property, { ...propertyRuns(12), endOnFailure: true });
});
