// The outcomes of recent commands that had an idempotency key. They are replicated state, so the limits are the same on every node
// and age is measured with the commands' own timestamps.

import type { LogIndex } from "../../raft/core/types.js";
import {
  KEY_RETENTION_MS,
  MAX_KEPT_RESULT_BYTES,
  MAX_KEPT_RESULTS,
} from "../../raft/runtime/receipts/key-rules.js";
import { sortInSlices } from "../../util/sliced-sort.js";
import { mapInSlices, type Work } from "../../util/work.js";
import { hashOfKey } from "./fingerprint.js";

/** An estimate of the memory that an entry occupies in addition to its key and outcome. */
const BYTES_PER_KEY = 200;
/** Keys are neighbours if their hashes begin with the same characters, which makes 4,096 groups of about 25. */
const NEIGHBOUR_DIGITS = 2;

export interface KeyedOutcome {
  readonly key: string;
  readonly index: LogIndex;
  readonly timeMs: number;
  /** The hash of the command's name and encoded input. A comma and the hash of the caller's input may follow. */
  readonly fingerprint: string;
  readonly outcome: string;
  /** Whether its record is stored in log order, instead of the order of the keys. */
  readonly isInLogOrder: boolean;
}

/** The entries whose hashes begin alike, oldest first. */
type Neighbours = Map<string, KeyedOutcome[]>;

export class IdempotencyKeys {
  #byKey = new Map<string, KeyedOutcome>();
  /** In log order from `#head` on. Finding the first entry of a Map is slow after many deletions. */
  #queue: (KeyedOutcome | undefined)[] = [];
  #head = 0;
  #neighbours: Neighbours = new Map();
  #bytes = 0;

  /**
   * @param onChange is called with each entry that is added or forgotten
   * @param onDisplaced is called with each entry that is forgotten before its time, and with its neighbours, which include it
   */
  constructor(
    private readonly onChange: (entry: KeyedOutcome) => void,
    private readonly onDisplaced: (entry: KeyedOutcome, neighbours: readonly KeyedOutcome[]) => void,
  ) {}

  get(key: string): KeyedOutcome | undefined {
    return this.#byKey.get(key);
  }

  values(): Iterable<KeyedOutcome> {
    return this.#byKey.values();
  }

  /** Returns the function that replaces all entries with stored ones. */
  *prepareLoad(stored: readonly KeyedOutcome[]): Work<() => void> {
    const sorted = yield* sortInSlices(stored, (a, b) => (a.index < b.index ? -1 : 1));
    const byKey = new Map<string, KeyedOutcome>();
    const neighbours: Neighbours = new Map();
    const sizes = yield* mapInSlices(sorted, (entry) => {
      byKey.set(entry.key, entry);
      neighboursOf(entry, neighbours).push(entry);
      return sizeOf(entry);
    });
    return () => {
      this.#byKey = byKey;
      this.#queue = sorted;
      this.#neighbours = neighbours;
      this.#head = 0;
      this.#bytes = sizes.reduce((sum, size) => sum + size, 0);
    };
  }

  add(entry: KeyedOutcome): void {
    this.#byKey.set(entry.key, entry);
    this.#queue.push(entry);
    neighboursOf(entry, this.#neighbours).push(entry);
    this.#bytes += sizeOf(entry);
    this.onChange(entry);
    this.expire(entry.timeMs);
  }

  /** Forgets the oldest entries while they are too old or exceed a limit. */
  expire(nowMs: number): void {
    for (let oldest = this.#queue[this.#head]; oldest !== undefined; oldest = this.#queue[this.#head]) {
      const isOverLimit = this.#byKey.size > MAX_KEPT_RESULTS || this.#bytes > MAX_KEPT_RESULT_BYTES;
      const isExpired = nowMs - oldest.timeMs > KEY_RETENTION_MS;
      if (!isOverLimit && !isExpired) break;
      const neighbours = neighboursOf(oldest, this.#neighbours);
      if (!isExpired) this.onDisplaced(oldest, neighbours);
      neighbours.shift();
      this.#byKey.delete(oldest.key);
      this.#bytes -= sizeOf(oldest);
      this.onChange(oldest);
      this.#queue[this.#head] = undefined;
      this.#head += 1;
    }
    if (this.#head > this.#byKey.size) {
      this.#queue = this.#queue.slice(this.#head);
      this.#head = 0;
    }
  }
}

function neighboursOf({ key }: KeyedOutcome, all: Neighbours): KeyedOutcome[] {
  const prefix = hashOfKey(key).slice(0, NEIGHBOUR_DIGITS);
  const neighbours = all.get(prefix) ?? [];
  if (neighbours.length === 0) all.set(prefix, neighbours);
  return neighbours;
}

function sizeOf({ key, outcome }: KeyedOutcome): number {
  return BYTES_PER_KEY + key.length + outcome.length;
}
