// Compares the shared log's live entries with a simple model: a list of entries per group, and a set of keys as the database. For
// any order of writes, restarts and damaged groups, a walk must delete all dead keys and no live ones.

import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { EntryPositions } from "../../../../src/raft/storage/log/entry-positions.js";
import {
  type GroupEntryKey,
  groupEntryKey,
  readGroupKey,
  sequenceIn,
} from "../../../../src/raft/storage/log/records/group-keys.js";
import { SharedLog } from "../../../../src/raft/storage/log/shared-log.js";
import { propertyRuns } from "../../../support/property.js";
import { entriesOf } from "../support.js";

const GROUPS = 4;
/** Large enough that a few dead entries justify a walk. */
const ENTRY_BYTES = 100_000;
const MAX_RUN = 4;
const MAX_WALKS = 1_000;

const CHANGES = ["append", "append", "append", "replace", "compact", "reset"] as const;
const OTHERS = ["remove", "collect", "collect all", "restart", "damage"] as const;

interface Step {
  readonly group: number;
  readonly kind: (typeof CHANGES | typeof OTHERS)[number];
  readonly size: number;
}

const step: fc.Arbitrary<Step> = fc.record({
  group: fc.integer({ min: 1, max: GROUPS }),
  kind: fc.oneof({ weight: 2, arbitrary: fc.constantFrom(...CHANGES) }, fc.constantFrom(...OTHERS)),
  size: fc.integer({ min: 0, max: 12 }),
});

/** A group's boundary, and the key of the run of each of its entries. */
interface Model {
  boundary: number;
  keys: string[];
  /** The sequence number of its state record. */
  sequence: number;
  /** A damaged group keeps all its stored entries and gets no new ones. */
  isDamaged: boolean;
}

class Harness {
  #log = new SharedLog();
  readonly #database = new Set<string>();
  readonly #groups = new Map<number, Model>();

  run({ group, kind, size }: Step): void {
    const model = this.#groups.get(group) ?? { boundary: 0, keys: [], sequence: 0, isDamaged: false };
    if (kind === "remove") {
      this.#groups.delete(group);
      this.#log.remove(BigInt(group));
    } else if (kind === "collect") this.#collect(size);
    else if (kind === "collect all") this.#log.collectAll();
    else if (kind === "restart") this.#restart();
    else if (kind === "damage") {
      model.isDamaged = this.#groups.has(group);
      this.#restart();
    } else if (!model.isDamaged) this.#change(group, model, kind, size);
  }

  #change(group: number, model: Model, kind: (typeof CHANGES)[number], size: number): void {
    this.#groups.set(group, model);
    if (kind === "replace") model.keys.length = Math.max(0, model.keys.length - size);
    if (kind === "compact") {
      const gone = Math.min(size, model.keys.length);
      model.boundary += gone;
      model.keys.splice(0, gone);
    }
    if (kind === "reset") {
      model.boundary += size;
      model.keys.length = 0;
    }
    const appends = kind === "compact" ? 0 : kind === "reset" ? Math.floor(size / 3) : size + 1;
    this.#write(group, model, appends);
    if (kind !== "append") model.sequence = this.#log.nextSequence;
  }

  /** Rebuilds the state from the database, as a new process does. */
  #restart(): void {
    this.#log = new SharedLog();
    for (const run of this.#stored()) this.#log.found(run, run.count * ENTRY_BYTES);
    for (const [group, model] of this.#groups) {
      if (model.isDamaged) {
        model.keys = this.#stored(group).flatMap((run) => new Array<string>(run.count).fill(nameOf(run)));
        this.#log.keep(BigInt(group), model.keys.length);
      } else {
        const positions = new EntryPositions();
        for (const [at, run] of model.keys.map(entryOf).entries()) {
          const index = BigInt(model.boundary + at + 1);
          positions.append(index, sequenceIn(run, index));
        }
        this.#log.adopt(BigInt(group), positions, model.sequence);
      }
    }
  }

  #stored(group?: number): GroupEntryKey[] {
    const all = [...this.#database].sort().map(entryOf);
    return group === undefined ? all : all.filter(({ groupId }) => groupId === BigInt(group));
  }

  #write(group: number, model: Model, appends: number): void {
    const first = model.boundary + model.keys.length + 1;
    const entries = entriesOf(first, first + appends - 1, 1);
    const extent = {
      boundary: { index: BigInt(model.boundary), term: 1n },
      last: BigInt(first + appends - 1),
    };
    const sequence = this.#log.write(this.#log.groupOf(BigInt(group)), { entries, extent });
    this.#log.grew(appends * ENTRY_BYTES);
    // An entry with a lower sequence number than a group's state record would not count as written after it.
    for (const other of this.#groups.values()) expect(sequence).toBeGreaterThanOrEqual(other.sequence);
    for (let at = 0; at < appends; at += MAX_RUN) {
      const count = Math.min(MAX_RUN, appends - at);
      const last = at + count - 1;
      const key = groupEntryKey(sequence + last, BigInt(group), BigInt(first + last), count).toString(
        "latin1",
      );
      model.keys.push(...new Array<string>(count).fill(key));
      this.#database.add(key);
    }
  }

  #collect(limit: number): void {
    const keys = this.#log.collect(limit, (from, count) => {
      const first = from.toString("latin1");
      const found = [...this.#database].filter((key) => key >= first).sort();
      return found.slice(0, count).map((key) => Buffer.from(key, "latin1"));
    });
    for (const key of keys) this.#database.delete(key.toString("latin1"));
  }

  /** Entries that count as dead cause a walk, so a run that could be deleted must count. */
  checkDeadCount(): void {
    const liveKeys = new Set([...this.#groups.values()].flatMap(({ keys }) => keys));
    const deadRuns = this.#stored().filter((run) => !liveKeys.has(nameOf(run)));
    expect(this.#log.dead).toBeGreaterThanOrEqual(deadRuns.reduce((sum, { count }) => sum + count, 0));
  }

  /** Deletes all dead keys, and checks that exactly the live entries remain. */
  finish(): void {
    // Entries that died behind a running walk are found by the next one.
    for (let round = 0; round < 2; round += 1) {
      this.#log.collectAll();
      for (let walk = 0; this.#log.isCollecting && walk < MAX_WALKS; walk += 1) this.#collect(5);
    }
    expect(this.#log.isCollecting).toBe(false);
    const liveKeys = [...this.#groups.values()].flatMap(({ keys }) => keys);
    expect([...this.#database].sort()).toEqual([...new Set(liveKeys)].sort());
    expect(this.#log.dead).toBe(0);
    expect(this.#log.stored).toBe(this.#stored().reduce((sum, { count }) => sum + count, 0));
    for (const [group, { boundary, keys, isDamaged }] of this.#groups) {
      if (isDamaged) continue;
      for (const [at, key] of keys.entries()) {
        const index = BigInt(boundary + at + 1);
        expect(this.#log.positionsOf(BigInt(group))?.at(index)).toBe(sequenceIn(entryOf(key), index));
      }
    }
  }
}

function entryOf(key: string): GroupEntryKey {
  const entry = readGroupKey(Buffer.from(key, "latin1"));
  if (entry?.kind !== "entry") throw new Error("only entries are written here");
  return entry;
}

function nameOf({ sequence, groupId, index, count }: GroupEntryKey): string {
  return groupEntryKey(sequence, groupId, index, count).toString("latin1");
}

test("deletes all dead keys and no live ones", async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 80, size: "max" }), (steps) => {
      const harness = new Harness();
      for (const next of steps) {
        harness.run(next);
        harness.checkDeadCount();
      }
      harness.finish();
    }),
    propertyRuns(150),
  );
});

test.each([
  { dead: 299, entryBytes: ENTRY_BYTES, isWorthwhile: false },
  { dead: 300, entryBytes: ENTRY_BYTES, isWorthwhile: true },
  { dead: 899, entryBytes: 1_000, isWorthwhile: false },
  { dead: 899, entryBytes: 1_200, isWorthwhile: true },
])("a walk needs enough dead entries and bytes: $dead of 900, $entryBytes bytes each", (given) => {
  const log = new SharedLog();
  const group = log.groupOf(1n);
  const extent = (dead: number) => ({ boundary: { index: BigInt(dead), term: 1n }, last: 900n });
  log.write(group, { entries: entriesOf(1, 900, 1), extent: extent(0) });
  log.grew(900 * given.entryBytes);
  expect(log.isCollecting).toBe(false);
  log.write(group, { entries: [], extent: extent(given.dead) });
  expect([log.dead, log.isCollecting]).toEqual([given.dead, given.isWorthwhile]);
});

describe("dead entries that share their run with a live one", () => {
  const compact = (log: SharedLog, index: bigint) =>
    log.write(log.groupOf(1n), { entries: [], extent: { boundary: { index, term: 1n }, last: 100n } });
  const afterWalk = (): SharedLog => {
    const log = new SharedLog();
    const extent = { boundary: { index: 0n, term: 1n }, last: 100n };
    log.write(log.groupOf(1n), { entries: entriesOf(1, 100, 1), extent });
    log.grew(100 * ENTRY_BYTES);
    compact(log, 99n);
    expect(log.isCollecting).toBe(true);
    expect(log.collect(10, () => [groupEntryKey(100, 1n, 100n, 100)])).toEqual([]);
    return log;
  };

  test("cause one walk only", () => {
    const log = afterWalk();
    expect([log.isCollecting, log.dead]).toEqual([false, 0]);
  });

  test.each([
    ["that entry is compacted", (log: SharedLog) => compact(log, 100n)],
    ["their group is removed", (log: SharedLog) => log.remove(1n)],
  ])("cause another walk once %s", (_, change) => {
    const log = afterWalk();
    change(log);
    expect([log.isCollecting, log.dead]).toEqual([true, 100]);
  });
});

describe("a walk", () => {
  /** Builds the state after a start: `alive` entries of group 1, followed by `dead` entries of a removed group. */
  const found = (alive: number, dead: number, entryBytes = ENTRY_BYTES) => {
    const log = new SharedLog();
    const positions = new EntryPositions();
    let keys = Array.from({ length: alive + dead }, (_, at) =>
      groupEntryKey(at + 1, at < alive ? 1n : 2n, BigInt(at + 1)),
    );
    for (const key of keys) log.found(entryOf(key.toString("latin1")), entryBytes);
    positions.append(1n, 1, alive);
    log.adopt(1n, positions, 0);
    /** Returns the sequence numbers of the deleted keys. */
    const step = (limit: number): number[] => {
      const gone = log.collect(limit, (from, count) =>
        keys.filter((key) => key.compare(from) >= 0).slice(0, count),
      );
      keys = keys.filter((key) => !gone.includes(key));
      return gone.map((key) => entryOf(key.toString("latin1")).sequence);
    };
    return { log, step, store: (key: Buffer) => keys.push(key) };
  };

  test("scans a bounded number of keys per step, and continues to the end", () => {
    const { log, step } = found(10, 5, 2 ** 20);
    const steps: number[][] = [];
    while (log.isCollecting) steps.push(step(2));
    expect(steps).toEqual([[], [11, 12], [13, 14], [15]]);
  });

  test("starts only when worthwhile or forced, and never without dead entries", () => {
    const { log, step } = found(1, 2, 1_000);
    expect(step(5)).toEqual([]);
    log.collectAll();
    expect(step(0)).toEqual([]);
    expect(step(5)).toEqual([2, 3]);
    log.collectAll();
    expect(log.isCollecting).toBe(false);
  });

  test("ends where the file ended at its start, even if requested again", () => {
    const { log, step, store } = found(4, 1, 1_000);
    log.collectAll();
    expect(step(1)).toEqual([]);
    const extent = { boundary: { index: 0n, term: 0n }, last: 1n };
    store(groupEntryKey(log.write(log.groupOf(3n), { entries: entriesOf(1, 1, 1), extent }), 3n, 1n));
    log.remove(3n);
    log.collectAll();
    expect(step(5)).toEqual([5]);
    expect([log.isCollecting, log.dead]).toEqual([false, 1]);
  });

  test.each([
    ["the dead entries were deleted", ({ step }: ReturnType<typeof found>) => step(100)],
    [
      "the file was replaced meanwhile",
      ({ log, step }: ReturnType<typeof found>) => [step(1), log.moved(11)],
    ],
  ])("ends when %s, and the next one depends on newly dead entries", (_, end) => {
    const file = found(11, 50);
    end(file);
    const cutTo = (index: bigint): boolean => {
      file.log.write(file.log.groupOf(1n), {
        entries: [],
        extent: { boundary: { index, term: 1n }, last: 11n },
      });
      return file.log.isCollecting;
    };
    expect([0n, 10n, 11n].filter(cutTo)).toEqual([11n]);
  });
});

test("entry keys round-trip and sort in write order, even beyond 2^32", () => {
  const sequences = [1, 255, 256, 2 ** 32 - 1, 2 ** 32, 2 ** 32 + 1, 2 ** 40, Number.MAX_SAFE_INTEGER];
  const written = sequences.map((sequence, at): GroupEntryKey => {
    return {
      kind: "entry",
      sequence,
      groupId: BigInt(GROUPS - at) + 10n,
      index: BigInt(100 - at),
      count: 1 + at,
    };
  });
  const keys = written.map(({ sequence, groupId, index, count }) =>
    groupEntryKey(sequence, groupId, index, count),
  );
  expect(keys.toSorted(Buffer.compare)).toEqual(keys);
  expect(keys.map((key) => readGroupKey(key))).toEqual(written);
});
