// Compares the log view and its batches with a plain list of entries, over random appends, conflicts, snapshots, compactions,
// batch completions and evictions. The view must match the model after every step, and the disk after every batch.

import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import type { Entry } from "../../../../src/gen/eraftpb_pb.js";
import { StorageError } from "../../../../src/raft/core/errors.js";
import { entrySize, newHardState, newNormalEntry } from "../../../../src/raft/core/messages.js";
import { maxOf, minOf } from "../../../../src/raft/core/types.js";
import { type LogChange, planBatch, type StoredLog } from "../../../../src/raft/storage/log/batch-plan.js";
import { type CachingLog, EntryCache } from "../../../../src/raft/storage/log/entry-cache.js";
import { Garbage } from "../../../../src/raft/storage/log/garbage.js";
import type { GroupLogChange } from "../../../../src/raft/storage/log/group-change.js";
import { LogView } from "../../../../src/raft/storage/log/log-view.js";
import type { LogExtent } from "../../../../src/raft/storage/log/records/record-values.js";
import { ENTRY_HEADER_BYTES } from "../../../../src/raft/storage/log/records/run-codec.js";
import { TermRuns } from "../../../../src/raft/storage/log/term-runs.js";
import { collectGarbage, kept } from "../../../support/garbage.js";
import { propertyRuns } from "../../../support/property.js";

type Step =
  | { readonly kind: "append"; readonly back: number; readonly count: number; readonly newTerm: boolean }
  | { readonly kind: "snapshot"; readonly ahead: number }
  | { readonly kind: "compact"; readonly keep: number }
  | { readonly kind: "form"; readonly changes: number }
  | { readonly kind: "finish" }
  | { readonly kind: "apply"; readonly count: number }
  | { readonly kind: "read"; readonly from: number; readonly count: number; readonly maxEntries: number };

const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 5,
    arbitrary: fc.record({
      kind: fc.constant("append" as const),
      back: fc.constantFrom(0, 0, 1, 3, 9),
      count: fc.integer({ min: 1, max: 6 }),
      newTerm: fc.boolean(),
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({ kind: fc.constant("snapshot" as const), ahead: fc.integer({ min: -5, max: 5 }) }),
  },
  {
    weight: 2,
    arbitrary: fc.record({ kind: fc.constant("compact" as const), keep: fc.integer({ min: 0, max: 5 }) }),
  },
  {
    weight: 4,
    arbitrary: fc.record({ kind: fc.constant("form" as const), changes: fc.integer({ min: 1, max: 4 }) }),
  },
  { weight: 4, arbitrary: fc.constant({ kind: "finish" as const }) },
  {
    weight: 2,
    arbitrary: fc.record({ kind: fc.constant("apply" as const), count: fc.integer({ min: 1, max: 8 }) }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      kind: fc.constant("read" as const),
      from: fc.nat(20),
      count: fc.nat(20),
      maxEntries: fc.nat(10),
    }),
  },
);

/** The log as a list. */
interface Model {
  readonly boundary: { readonly index: bigint; readonly term: bigint };
  readonly entries: readonly Entry[];
}

const lastOf = ({ boundary, entries }: Model): bigint => boundary.index + BigInt(entries.length);

/** A cache that tracks the bytes and entries reported to it. */
class WatchedCache extends EntryCache {
  readonly reported = { bytes: 0, entries: 0 };

  override added(log: CachingLog, bytes: number): void {
    this.reported.bytes += bytes;
    this.reported.entries += 1;
    super.added(log, bytes);
  }

  override removed(bytes: number, entries: number): void {
    this.reported.bytes -= bytes;
    this.reported.entries -= entries;
    super.removed(bytes, entries);
  }
}

const DATA_BYTES = 20;
const RECORD_BYTES = ENTRY_HEADER_BYTES + DATA_BYTES;

/** Drives the view, the batch plan and a map-backed disk the way the storage does. */
class Harness {
  model: Model = { boundary: { index: 0n, term: 0n }, entries: [] };
  readonly #disk = new Map<bigint, Entry>();
  readonly #garbage = new Garbage();
  readonly #cache: WatchedCache;
  readonly #view: LogView;
  #extent: LogExtent = { boundary: { index: 0n, term: 0n }, last: 0n };
  #queue: { readonly change: LogChange; readonly after: Model }[] = [];
  #inFlight: { readonly changes: number; readonly apply: () => void } | undefined;
  #term = 1n;
  #applied = 0n;

  constructor(private readonly cacheBytes: number) {
    this.#cache = new WatchedCache(cacheBytes);
    this.#view = new LogView(
      this.#extent.boundary,
      0n,
      new TermRuns(),
      (low, high, maxBytes) => {
        const result: Entry[] = [];
        let bytes = 0;
        for (let index = low; index < high; index += 1n) {
          const entry = this.#disk.get(index);
          if (entry === undefined)
            throw new Error(`entry ${index} was read from the disk before it was written`);
          bytes += entrySize(entry);
          if (bytes > maxBytes && result.length > 0) break;
          result.push(entry);
        }
        return result;
      },
      this.#cache,
    );
  }

  get #log(): StoredLog {
    return { groupId: 0n, extent: this.#extent, hardState: newHardState(0n, 0n, 0n), garbage: this.#garbage };
  }

  run(step: Step): void {
    switch (step.kind) {
      case "append":
        this.#append(step.back, step.count, step.newTerm);
        break;
      case "snapshot":
        this.#snapshot(step.ahead);
        break;
      case "compact":
        this.#compact(step.keep);
        break;
      case "form":
        this.#form(step.changes);
        break;
      case "finish":
        this.#finish();
        break;
      case "apply":
        this.#apply(step.count);
        break;
      case "read":
        this.#read(step.from, step.count, step.maxEntries);
        break;
    }
  }

  /** Writes and applies everything, then compares the disk with the model, dead keys included. */
  drain(): void {
    while (this.#queue.length > 0 || this.#inFlight !== undefined || !this.#garbage.isEmpty) {
      this.#form(4);
      this.#finish();
      if (this.#queue.length === 0 && this.#inFlight === undefined && !this.#garbage.isEmpty) {
        this.#delete(planBatch(this.#log, [], 100));
      }
    }
    expect([...this.#disk.keys()].sort((a, b) => Number(a - b))).toEqual(
      this.model.entries.map(({ index }) => index),
    );
    while (this.#applied < lastOf(this.model)) this.#apply(8);
    expect(this.#view.cachedBytes).toBeLessThanOrEqual(this.cacheBytes);
    this.compareView();
    const { index } = this.model.boundary;
    expect(() => this.#view.term(lastOf(this.model) + 1n)).toThrow(StorageError);
    if (index > 0n) expect(() => this.#view.term(index - 1n)).toThrow(StorageError);
    this.#view.release();
    expect([this.#view.cachedBytes, this.#cache.reported]).toEqual([0, { bytes: 0, entries: 0 }]);
  }

  compareView(): void {
    const { boundary, entries } = this.model;
    expect(this.#view.firstIndex).toBe(boundary.index + 1n);
    expect(this.#view.lastIndex).toBe(lastOf(this.model));
    expect(this.#view.term(boundary.index)).toBe(boundary.term);
    expect(entries.find(({ index, term }) => this.#view.term(index) !== term)).toBeUndefined();
    const all = this.#view.entries(boundary.index + 1n, lastOf(this.model) + 1n, Number.POSITIVE_INFINITY);
    requireSame(all, entries);
    const { cachedBytes } = this.#view;
    expect(this.#cache.reported).toEqual({ bytes: cachedBytes, entries: cachedBytes / RECORD_BYTES });
    expect(cachedBytes).toBeLessThanOrEqual(entries.length * RECORD_BYTES);
  }

  #append(back: number, count: number, newTerm: boolean): void {
    if (newTerm || back > 0) this.#term += 1n;
    const { boundary, entries } = this.model;
    const kept = entries.filter(
      ({ index }) => index <= maxOf(this.#applied, lastOf(this.model) - BigInt(back)),
    );
    const first = boundary.index + BigInt(kept.length) + 1n;
    const added = Array.from({ length: count }, (_, at) =>
      newNormalEntry(this.#term, first + BigInt(at), new Uint8Array(DATA_BYTES)),
    );
    this.model = { boundary, entries: [...kept, ...added] };
    this.#view.append(added);
    this.#queue.push({ change: { entries: added }, after: this.model });
  }

  #snapshot(ahead: number): void {
    const index = lastOf(this.model) + BigInt(ahead);
    if (index <= maxOf(this.#applied, this.model.boundary.index)) return;
    this.#term += 1n;
    this.model = { boundary: { index, term: this.#term }, entries: [] };
    this.#view.reset(index, this.#term);
    this.#queue.push({
      change: { reset: this.model.boundary, snapshot: new Uint8Array(0) },
      after: this.model,
    });
  }

  #compact(keep: number): void {
    const { entries } = this.model;
    const gone = entries.length - keep;
    const last = entries[gone - 1];
    if (last === undefined) return;
    this.model = { boundary: { index: last.index, term: last.term }, entries: entries.slice(gone) };
    this.#view.compact(last.index);
    this.#queue.push({ change: { compaction: this.model.boundary }, after: this.model });
  }

  #form(changes: number): void {
    if (this.#inFlight !== undefined) return;
    const batch = this.#queue.slice(0, changes);
    const newest = batch[batch.length - 1];
    if (newest === undefined) return;
    const change = planBatch(
      this.#log,
      batch.map((queued) => queued.change),
      2,
    );
    this.#inFlight = {
      changes: batch.length,
      apply: () => {
        this.#delete(change);
        for (const entry of change.entries) this.#disk.set(entry.index, entry);
        this.#extent = change.extent;
        this.#compareDisk(newest.after);
      },
    };
  }

  #delete({ replacedFrom, garbage }: GroupLogChange): void {
    for (const index of this.#disk.keys()) {
      const isGarbage = garbage !== undefined && index >= garbage.from && index <= garbage.to;
      if (isGarbage || (replacedFrom !== undefined && index >= replacedFrom)) this.#disk.delete(index);
    }
  }

  #finish(): void {
    if (this.#inFlight === undefined) return;
    this.#inFlight.apply();
    this.#queue = this.#queue.slice(this.#inFlight.changes);
    this.#inFlight = undefined;
    let durable = this.#extent.last;
    for (const { change } of this.#queue) {
      if (change.reset !== undefined) return;
      const first = change.entries?.[0];
      if (first !== undefined && first.index <= durable) durable = first.index - 1n;
    }
    this.#view.markDurable(durable);
  }

  /** Checks the state that a crash would leave: the log as of the batch's last change. */
  #compareDisk(expected: Model): void {
    expect(this.#extent).toEqual({ boundary: expected.boundary, last: lastOf(expected) });
    const stored = expected.entries.map(({ index }) => this.#disk.get(index));
    requireSame(stored, expected.entries);
  }

  /** Entries read for applying are committed, so they are never replaced. */
  #apply(count: number): void {
    const low = maxOf(this.#applied, this.model.boundary.index) + 1n;
    const high = minOf(low + BigInt(count), lastOf(this.model) + 1n);
    const found = this.#view.entries(low, high, Number.POSITIVE_INFINITY);
    expect(found).toHaveLength(Math.max(0, Number(high - low)));
    this.#applied = maxOf(high - 1n, this.model.boundary.index);
    this.#view.markApplied(this.#applied);
  }

  #read(from: number, count: number, maxEntries: number): void {
    const { boundary, entries } = this.model;
    const low = Math.min(from, entries.length);
    const high = Math.min(low + count, entries.length);
    const fitting = entries.slice(low, low + maxEntries);
    const limit = fitting.reduce((bytes, entry) => bytes + entrySize(entry), 0);
    const found = this.#view.entries(
      boundary.index + 1n + BigInt(low),
      boundary.index + 1n + BigInt(high),
      limit,
    );
    requireSame(found, entries.slice(low, Math.min(high, low + Math.max(1, maxEntries))));
  }
}

/** Compares by identity first. Cache and disk return the original objects, and deep comparisons would dominate the run time. */
function requireSame(found: readonly (Entry | undefined)[], expected: readonly Entry[]): void {
  const isSame = found.length === expected.length && found.every((entry, at) => entry === expected[at]);
  if (!isSame) expect(found).toEqual(expected);
}

describe.each([0, 200, 100_000])("with %d bytes of cache", (cacheBytes) => {
  test("the view and the disk match the model for any order of events", async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 60, size: "max" }), (steps) => {
        const harness = new Harness(cacheBytes);
        for (const next of steps) {
          harness.run(next);
          harness.compareView();
        }
        harness.drain();
      }),
      propertyRuns(100),
    );
  });
});

test("a closed log is garbage collected even if the cache never fills", async () => {
  const cache = new EntryCache(Number.POSITIVE_INFINITY);
  /** Passes entries through the cache, compacting each as soon as it is durable. */
  const pass = (entries: number): CachingLog => {
    const log: CachingLog = { evictOldest: () => true };
    for (let nth = 0; nth < entries; nth += 1) {
      cache.added(log, 1);
      cache.removed(1, 1);
      cache.trim();
    }
    return log;
  };
  const closed = new Map([["closed", new WeakRef(pass(10))]]);
  pass(10_000);
  expect(await kept(closed)).toEqual([]);
});

test("a log's memory use does not grow with the entries that pass through it", () => {
  const boundary = { index: 0n, term: 0n };
  const view = new LogView(boundary, 0n, new TermRuns(), () => [], new EntryCache(0));
  const pass = (batches: number): void => {
    for (let batch = 0; batch < batches; batch += 1) {
      const first = view.lastIndex + 1n;
      view.append(Array.from({ length: 1_000 }, (_, at) => newNormalEntry(1n, first + BigInt(at))));
      view.markDurable(view.lastIndex);
      view.markApplied(view.lastIndex);
    }
  };
  const heapBytes = (): number => {
    collectGarbage();
    return process.memoryUsage().heapUsed;
  };
  pass(10);
  const before = heapBytes();
  pass(1_000);
  expect(heapBytes() - before).toBeLessThan(4 * 1024 ** 2);
});

describe("dead keys", () => {
  test("only the new file's keys remain after the file is replaced", () => {
    const garbage = new Garbage();
    garbage.add(1n, 5n);
    garbage.replace({ from: 4n, to: 3n });
    expect([garbage.isEmpty, garbage.size]).toEqual([true, 0]);
    garbage.replace({ from: 2n, to: 3n });
    expect(garbage.take(100)).toEqual({ from: 2n, to: 3n });
  });

  test("take() returns at most the requested number, and skips no entry", () => {
    const garbage = new Garbage();
    garbage.add(1n, 5n);
    garbage.add(8n, 9n);
    expect(garbage.take(3)).toEqual({ from: 1n, to: 3n });
    expect(garbage.size).toBe(4);
    expect([0, 3, 3, 3].map((limit) => garbage.take(limit))).toEqual([
      undefined,
      { from: 4n, to: 5n },
      { from: 8n, to: 9n },
      undefined,
    ]);
  });
});
