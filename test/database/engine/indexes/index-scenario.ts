// Compares the indexes, pages, counts, batches and scans of a database with a plain model, and counts the visits of a backfill, while
// releases, leaders and snapshots change. It runs on simulated nodes and on real ones.

import assert from "node:assert/strict";
import { Readable } from "node:stream";
import * as fc from "fast-check";
import { z } from "zod";
import { gapPrefix } from "../../../../src/database/engine/indexes/index-gaps.js";
import { NotYetReadable } from "../../../../src/database/errors.js";
import {
  type Backfill,
  type DatabaseTransaction,
  defineDatabase,
  table,
} from "../../../../src/database/index.js";
import { RecordKind } from "../../../../src/database/records.js";
import type { MachineGroup } from "../../../../src/database/server/machine-group.js";
import { readRecords } from "../../../../src/database/state/snapshot-body.js";
import { CommandRejected } from "../../../../src/protocol/command-rejected.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { collectBody } from "../../../../src/testing/memory-snapshots.js";
import { propertyRuns } from "../../../support/property.js";
import {
  duplicates,
  type Index,
  type Key,
  keys,
  type Row,
  rows,
  type Selection,
  select,
  selections,
  spansGap,
  values,
} from "./index-model.js";

const TABLE: Index = { fields: [] };
/** With long values, a build or a backfill then takes several entries. */
export const NODE_LIMITS = { maxProposalBytes: 48 * 1024 };
const PATIENT = { deadlineMs: 60_000 };

/** A row whose value is undefined is deleted. */
type Write = Row;

interface Source {
  range(options: object): Iterable<Row>;
  count(options: object): number;
  deleteBatch(options: object): number;
  get(values: readonly unknown[]): Row | undefined;
}

interface Release {
  readonly indexes: readonly Index[];
  readonly hasBackfill: boolean;
}

interface Sweep {
  /** The position of the index in the leader's release. Beyond the last one, it stands for the table. */
  readonly at: number;
  readonly reverse: boolean;
  /** One is made after each row. */
  readonly writes: readonly Write[];
}

const plain = { items: table<Key, unknown>(), visits: table<Key, number>() };
type Tables = DatabaseTransaction<typeof plain>;

/** Leaves out a write that the release would refuse. Other releases write such rows, so every index still meets them. */
function writeIn({ items }: Tables, indexes: readonly Index[], [key, value]: Write): void {
  const refuses = ({ fields, unique, nulls }: Index): boolean =>
    (unique === true || nulls === "first") &&
    select([[key, { ...Object(value) }]], { fields, nulls: "first" }, {}).length === 0;
  if (value === undefined) items.delete(key);
  else if (!indexes.some(refuses)) items.put(key, value);
}

const count: Backfill<typeof plain> = {
  table: "items",
  apply({ items, visits }, [key, value]) {
    visits.put(key, (visits.get(key) ?? 0) + 1);
    // Its own writes move the row in the indexes.
    items.put(key, { a: Object(value).b, b: Object(value).a, c: Object(value).c });
  },
};

/** The name of an index is its fields. */
function sourceOf({ items }: { readonly items: object }, { fields }: Index): Source {
  return fields.length === 0 ? Object(items) : Object(items).index(fields.join());
}

/** @param suspects gets the calls in which a handler has written a duplicate */
function machineOf({ indexes, hasBackfill }: Release, suspects: Set<number>) {
  const items = indexes.reduce(
    (each, { fields, unique, nulls = "omit" }) =>
      Object(each).index(fields.join(), fields, { unique, nulls }),
    plain.items,
  );
  const write = (tables: Tables, row: Write): void => writeIn(tables, indexes, row);
  const judge = (tables: Tables, call: number, written: readonly Write[]): void => {
    const ids = written.map(([key]) => idOf(key));
    if (duplicates([...tables.items.range()]).some(([key]) => ids.includes(idOf(key)))) suspects.add(call);
  };
  return defineDatabase({
    tables: { ...plain, items },
    commands: {
      write: {
        input: z.custom<{ call: number; row: Write }>(),
        apply(tables, { call, row }) {
          write(tables, row);
          judge(tables, call, [row]);
        },
      },
      swap: {
        input: z.custom<{ call: number; at: number }>(),
        apply(tables, { call, at }) {
          const pair = [...tables.items.range()].slice(at, at + 2);
          for (const [side, [key]] of pair.entries()) write(tables, [key, pair.at(side - 1)?.[1]]);
          judge(tables, call, pair);
        },
      },
      sweep: {
        input: z.custom<Sweep & { call: number }>(),
        apply(tables, { call, at, reverse, writes }) {
          const index = indexes[at] ?? TABLE;
          if (spansGap([...tables.items.range()], index, {})) return compare(tables, index, {});
          const seen = new Set<string>();
          const rowsAfter = (after?: Row): Row[] =>
            select([...tables.items.range()], index, { reverse, after }).filter(
              ([key]) => !seen.has(idOf(key)),
            );
          let [expected] = rowsAfter();
          const remaining = [...writes];
          for (const row of sourceOf(tables, index).range({ reverse })) {
            assert.deepEqual(row, expected);
            seen.add(idOf(row[0]));
            const next = remaining.shift();
            if (next !== undefined) write(tables, next);
            [expected] = rowsAfter(row);
          }
          assert.equal(expected, undefined);
          compare(tables, index, {});
          judge(tables, call, writes);
        },
      },
      purge: {
        input: z.custom<{ at: number; selection: Selection; limit: number }>(),
        apply(tables, { at, selection, limit }) {
          const index = indexes[at] ?? TABLE;
          const [before, options] = [[...tables.items.range()], optionsOf(index, selection)];
          if (spansGap(before, index, options)) return [];
          const due = select(before, index, options).slice(0, limit);
          const count = deleteUnlessMistaken(sourceOf(tables, index), { ...options, limit });
          if (count === undefined) return [];
          assert.ok(count <= due.length && count >= Math.min(due.length, 1));
          const deleted = due.slice(0, count);
          assert.deepEqual(
            [...tables.items.range()],
            before.filter((row) => !deleted.includes(row)),
          );
          compare(tables, index, options);
          return deleted.map(([key]): Write => [key, undefined]);
        },
      },
    },
    queries: {
      all: ({ items, visits }) => ({ items: [...items.range()], visits: [...visits.range()] }),
      /** Returns undefined if the range has to fail. */
      page: (tables, { index, options }: { index: Index; options: Selection & { limit?: number } }) =>
        spansGap([...tables.items.range()], index, options)
          ? compare(tables, index, options)
          : [...sourceOf(tables, index).range(options)],
    },
    ...(hasBackfill && { backfills: { count } }),
    changeHistory: { maxChanges: 0 },
  });
}

/** Returns undefined if the bounds do not fit each other or the rows, as many random ones do. */
function deleteUnlessMistaken(source: Source, options: object): number | undefined {
  try {
    return source.deleteBatch(options);
  } catch (error) {
    assert.match(String(error), /does not begin|another type/);
    return undefined;
  }
}

function requireRefusal(read: () => unknown): undefined {
  try {
    read();
  } catch (error) {
    if (String(error).includes("would miss the row")) return;
    throw error;
  }
  assert.fail("a range has missed a row");
}

function compare(
  tables: { readonly items: Pick<Source, "range"> },
  index: Index,
  options: Selection,
): undefined {
  const source = sourceOf(tables, index);
  const all = [...tables.items.range({})];
  if (spansGap(all, index, options)) return requireRefusal(() => source.range(options));
  const expected = select(all, index, options);
  assert.deepEqual([...source.range(options)], expected);
  assert.equal(source.count(options), expected.length);
  assert.equal(source.count({ ...options, limit: 3 }), Math.min(expected.length, 3));
  if (index.unique !== true) return;
  for (const [, value] of select(expected, { fields: index.fields }, {})) {
    const prefix = [Object(value).c];
    assert.deepEqual(source.get(prefix), select(expected, index, { prefix })[0]);
  }
}

export type ModelMachine = ReturnType<typeof machineOf>;
type Node = Pick<
  MachineGroup<ModelMachine>,
  "commands" | "queries" | "scan" | "waitForBackfill" | "stateMachine"
>;

/** The nodes 1, 2 and 3. */
interface Cluster {
  node(id: NodeId): Node;
  leader(): Promise<NodeId>;
  restart(id: NodeId): Promise<unknown>;
  tick(ticks: number): Promise<void>;
  until(condition: () => boolean): Promise<unknown>;
  /** Compacts the logs while one node is cut off, so that it is sent a snapshot. */
  snapshot(isolated: NodeId): Promise<void>;
  close(): Promise<void>;
}

/** @param machineOf returns the release with which a node starts next */
type StartCluster = (machineOf: (id: NodeId) => ModelMachine, seed: number) => Promise<Cluster>;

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

  #calls = 0;

  private constructor(
    readonly cluster: Cluster,
    releases: Map<NodeId, Release>,
    private readonly suspects: ReadonlySet<number>,
  ) {
    this.#releases = releases;
  }

  static async start(startCluster: StartCluster, seed: number, first: Release): Promise<Scenario> {
    const releases = new Map([1n, 2n, 3n].map((id) => [id, first]));
    const suspects = new Set<number>();
    const cluster = await startCluster((id) => machineOf(releases.get(id) ?? first, suspects), seed);
    return new Scenario(cluster, releases, suspects);
  }

  node(id: NodeId): Node {
    return this.cluster.node(id);
  }

  async write(id: NodeId, writes: readonly Write[]): Promise<void> {
    this.#forgetDeleted(writes);
    await Promise.all(
      writes.map((row) => this.#call((call) => this.node(id).commands.write({ call, row }, PATIENT))),
    );
  }

  swap(id: NodeId, at: number): Promise<void> {
    return this.#call((call) => this.node(id).commands.swap({ call, at }, PATIENT));
  }

  async purge(id: NodeId, at: number, selection: Selection, limit: number): Promise<void> {
    this.#forgetDeleted(await this.node(id).commands.purge({ at, selection, limit }, PATIENT));
  }

  /** The writes come after the state of the scan. Only the backfill can change rows between the query and the scan. */
  async scan(id: NodeId, writes: readonly Write[]): Promise<void> {
    const node = this.node(id);
    const before = await node.queries.all(undefined, PATIENT);
    const scan = await node.scan("items", PATIENT);
    const rewritten = await this.#visitsSince(id, before.visits);
    await this.write(id, writes);
    const seen: Row[] = [];
    for await (const row of scan) seen.push(row);
    assertUnchangedRows(seen, before.items, rewritten);
  }

  /** Leaves the first or the last row of each conflict as it is. */
  async correct(id: NodeId, reverse: boolean): Promise<void> {
    const rows = duplicates((await this.node(id).queries.all(undefined, PATIENT)).items);
    const surplus = rows.filter(
      (row) => row !== select(rows, { fields: ["c"] }, { prefix: [Object(row[1]).c], reverse })[0],
    );
    await this.write(
      id,
      surplus.map(([key, value]) => [key, { ...Object(value), c: null }]),
    );
  }

  /** The writes meet the builds and removals that the release begins. */
  async deploy(ids: readonly NodeId[], release: Release, rounds: readonly Write[][] = []): Promise<void> {
    for (const id of ids) {
      this.#releases.set(id, release);
      await this.cluster.restart(id);
    }
    for (const writes of rounds) await this.write(await this.cluster.leader(), writes);
  }

  /** Lets a few batches pass. Then the leader dies, with the next one in flight. */
  async killLeader(ticks: number): Promise<void> {
    const id = await this.cluster.leader();
    await this.cluster.tick(ticks);
    await this.cluster.restart(id);
  }

  sweep(id: NodeId, sweep: Sweep): Promise<void> {
    this.#forgetDeleted(sweep.writes);
    return this.#call((call) => this.node(id).commands.sweep({ ...sweep, call }, PATIENT));
  }

  /** A backfill would change rows between the pages too, so the comparison leaves out those that it has visited meanwhile. */
  async page(id: NodeId, at: number, selection: Selection, limit: number, writes: Write[]): Promise<void> {
    const index = this.#releases.get(id)?.indexes[at] ?? TABLE;
    const { queries } = this.node(id);
    const options = optionsOf(index, selection);
    const before = await queries.all(undefined, PATIENT);
    const seen: Row[] = [];
    for (let page = 0; seen.length === page * limit; page += 1) {
      const rows = await queries.page({ index, options: { ...options, limit, after: seen.at(-1) } }, PATIENT);
      if (rows === undefined) return;
      seen.push(...rows);
      await this.write(id, writes.slice(page, page + 1));
    }
    const rewritten = await this.#visitsSince(id, before.visits);
    assertUnchangedRows(seen, select(before.items, index, options), [...writes, ...rewritten]);
  }

  /** On every node, also one that lags, an index is either not readable or complete, and its state tells the truth. */
  compareIndexes(selection: Selection): void {
    for (const [id, { indexes }] of this.#releases) {
      const { state, database } = this.node(id).stateMachine;
      const claims = database?.catalog.indexes.find((index) => index.unique && index.state !== "removing");
      const conflicts = duplicates([...state.items.range()]);
      if (claims?.state === "ready") assert.deepEqual(conflicts, []);
      if (claims?.conflict !== undefined) assert.notDeepEqual(conflicts, []);
      for (const index of [TABLE, ...indexes]) {
        for (const options of [{}, optionsOf(index, selection)]) {
          try {
            compare(state, index, options);
          } catch (error) {
            if (!(error instanceof NotYetReadable)) throw error;
          }
        }
      }
    }
  }

  /** Completes the upkeep of the last release. */
  async finish(indexes: readonly Index[], kills: readonly number[]): Promise<void> {
    await this.deploy([1n, 2n, 3n], { indexes, hasBackfill: true });
    for (const ticks of kills) await this.killLeader(ticks);
    await this.correct(1n, kills.length % 2 === 0);
    const stored = indexes.flatMap((index) => (index.unique ? [index, { fields: index.fields }] : index));
    for (const id of this.#releases.keys()) {
      const node = this.node(id);
      await node.waitForBackfill("count");
      const states = (): string =>
        String(node.stateMachine.database?.catalog.indexes.map(({ state }) => state));
      await this.cluster.until(() => states() === String(stored.map(() => "ready")));
      const { items, visits } = await node.queries.all(undefined, PATIENT);
      for (const index of indexes) {
        const expected = spansGap(items, index, {}) ? undefined : select(items, index, {});
        assert.deepEqual(await node.queries.page({ index, options: {} }, PATIENT), expected);
      }
      const visited = new Set(visits.map(([key]) => idOf(key)));
      assert.deepEqual(
        [
          ...visits.filter(([, times]) => times !== 1),
          ...[...this.lasting].filter((key) => !visited.has(key)),
        ],
        [],
      );
      assert.equal(await indexRecordsOn(node), stored.flatMap((index) => select(items, index, {})).length);
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.cluster.close();
  }

  async #visitsSince(id: NodeId, earlier: readonly Row[]): Promise<Row[]> {
    const visited = new Set(earlier.map(([key]) => idOf(key)));
    const { visits } = await this.node(id).queries.all(undefined, PATIENT);
    return visits.filter(([key]) => !visited.has(idOf(key)));
  }

  /** A command may be rejected only if it has written a duplicate. */
  async #call(send: (call: number) => Promise<void>): Promise<void> {
    this.#calls += 1;
    const call = this.#calls;
    await send(call).catch((error: unknown) => {
      if (!(error instanceof CommandRejected && this.suspects.has(call))) throw error;
    });
  }

  #forgetDeleted(writes: readonly Write[]): void {
    for (const [key, value] of writes) if (value === undefined) this.lasting.delete(idOf(key));
  }
}

/** The bounds of a selection are indexed values, so a table is read whole. */
function optionsOf({ fields, nulls }: Index, { prefix, start, end, reverse }: Selection): Selection {
  if (fields.length === 0) return { reverse };
  const [first = [], from, to] = [prefix, start, end].map((bound) =>
    bound?.filter((value) => value !== null || nulls).slice(0, fields.length),
  );
  return { prefix: first, ...(from && { start: from }), ...(to && { end: to }), reverse };
}

/** Also counts all records that a removed index has left behind, but not those of the gaps of the others. */
async function indexRecordsOn({ stateMachine }: Node): Promise<number> {
  const snapshot = await stateMachine.snapshot();
  const body = await collectBody((sink) => snapshot.write(sink)).finally(() => snapshot.release());
  const ofGaps = stateMachine.database?.catalog.indexes.map(gapPrefix) ?? [];
  const counts = (key: string): boolean =>
    key[0] === RecordKind.index && !ofGaps.some((prefix) => key.startsWith(prefix));
  let records = 0;
  for await (const batch of readRecords(Readable.from([body])))
    records += batch.filter(([key]) => counts(key)).length;
  return records;
}

const ids = fc.constantFrom(1n, 2n, 3n);
const nulls = fc.constantFrom<Index["nulls"]>(undefined, "first");
const indexSets = fc
  .tuple(nulls, nulls, fc.constantFrom(true, true, false))
  .chain(([ofPair, ofUnique, unique]) =>
    fc.subarray<Index>([
      { fields: ["c"], unique, nulls: ofUnique },
      { fields: ["a"] },
      { fields: ["a", "b"], nulls: ofPair },
      { fields: ["b", "a"] },
    ]),
  );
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
  step("snapshot", fc.tuple(ids), ({ cluster }, id) => cluster.snapshot(id)),
  step("scan", fc.tuple(ids, writeLists), (scenario, ...args) => scenario.scan(...args)),
  step("swap", fc.tuple(ids, fc.nat(12)), (scenario, ...args) => scenario.swap(...args)),
  step("correct", fc.tuple(ids, fc.boolean()), (scenario, ...args) => scenario.correct(...args)),
  step("purge", fc.tuple(ids, fc.nat(3), selections, fc.nat(4)), (scenario, ...args) =>
    scenario.purge(...args),
  ),
  step(
    "sweep",
    fc.tuple(ids, fc.record({ at: fc.nat(3), reverse: fc.boolean(), writes: writeLists })),
    (scenario, ...args) => scenario.sweep(...args),
  ),
  step(
    "page",
    fc.tuple(ids, fc.nat(2), selections, fc.integer({ min: 1, max: 7 }), writeLists),
    (scenario, ...args) => scenario.page(...args),
  ),
);

export async function checkIndexes(runs: number, startCluster: StartCluster): Promise<void> {
  const property = fc.property(
    fc.record({
      seed: fc.nat(),
      first: indexSets,
      last: indexSets,
      initial: rows,
      steps: fc.array(fc.tuple(steps, selections), { minLength: 10, maxLength: 20 }),
      kills: fc.array(ticks, { maxLength: 4 }),
    }),
    async ({ seed, first, last, initial, steps, kills }) => {
      await using scenario = await Scenario.start(startCluster, seed, { indexes: first, hasBackfill: false });
      await scenario.write(1n, initial);
      const { items } = await scenario.node(1n).queries.all(undefined, PATIENT);
      if (first.some(({ unique }) => unique)) assert.deepEqual(duplicates(items), []);
      for (const [key] of items) scenario.lasting.add(idOf(key));
      for (const [{ run }, selection] of steps) {
        await run(scenario);
        scenario.compareIndexes(selection);
      }
      await scenario.finish(last, kills);
    },
  );
  // Each attempt of the shrinker would run a cluster.
  await fc.assert(property, { ...propertyRuns(runs), endOnFailure: true });
}
