// The keys of one lease, in byte order. A lease may have a million, so no operation sorts, rehashes or visits all of them at once.

import { intervalOf } from "../../../util/sorted-rows.js";
import { binaryKey, keyOfBinary } from "../kv-key.js";
import type { KeySpan } from "../kv-key-range.js";

const MAX_BLOCK_KEYS = 256;

interface Block {
  /** The keys of this block are at or above this one, and those of earlier blocks are below it. */
  readonly key: string;
  /** Sorted, and in the form of `binaryKey`. */
  readonly keys: string[];
}

export type ReadonlyLeaseKeys = Omit<LeaseKeys, "add" | "delete">;

export class LeaseKeys {
  /** Only the first block may be empty. */
  readonly #blocks: Block[] = [{ key: "", keys: [] }];
  #size = 0;

  get size(): number {
    return this.#size;
  }

  has(key: string): boolean {
    const binary = binaryKey(key);
    return this.#firstFrom(binary) === binary;
  }

  add(key: string): this {
    const binary = binaryKey(key);
    const { block, keys, at } = this.#find(binary);
    if (keys[at] === binary) return this;
    keys.splice(at, 0, binary);
    this.#size += 1;
    const middle = keys.length > MAX_BLOCK_KEYS ? keys[MAX_BLOCK_KEYS / 2] : undefined;
    if (middle !== undefined)
      this.#blocks.splice(block + 1, 0, { key: middle, keys: keys.splice(MAX_BLOCK_KEYS / 2) });
    return this;
  }

  delete(key: string): boolean {
    const binary = binaryKey(key);
    const { block, keys, at } = this.#find(binary);
    if (keys[at] !== binary) return false;
    keys.splice(at, 1);
    this.#size -= 1;
    if (keys.length === 0 && block > 0) this.#blocks.splice(block, 1);
    return true;
  }

  /** Whether every key is in one of the spans. It checks at most one key for each span. */
  areWithin(spans: readonly Pick<KeySpan, "start" | "end">[]): boolean {
    for (let key = this.#firstFrom(""); key !== undefined;) {
      const bytes = Buffer.from(key, "latin1");
      const span = spans.find(
        ({ start, end }) => start.compare(bytes) <= 0 && (end === undefined || end.compare(bytes) > 0),
      );
      if (span === undefined) return false;
      key = span.end && this.#firstFrom(span.end.toString("latin1"));
    }
    return true;
  }

  /** Yields the keys as they were at the first step, whatever is added or deleted afterwards. */
  *values(): Generator<string, undefined> {
    for (const keys of this.#blocks.map(({ keys }) => keys.slice())) yield* keys.map(keyOfBinary);
  }

  keys(): Generator<string, undefined> {
    return this.values();
  }

  [Symbol.iterator](): Generator<string, undefined> {
    return this.values();
  }

  #firstFrom(binary: string): string | undefined {
    const { block, keys, at } = this.#find(binary);
    return keys[at] ?? this.#blocks[block + 1]?.keys[0];
  }

  /** Returns the position at which the key is, or would be inserted. */
  #find(binary: string): { readonly block: number; readonly keys: string[]; readonly at: number } {
    const block = intervalOf(this.#blocks, binary);
    const keys = this.#blocks[block]?.keys ?? [];
    let at = 0;
    for (let high = keys.length; at < high;) {
      const middle = (at + high) >>> 1;
      if ((keys[middle] ?? binary) < binary) at = middle + 1;
      else high = middle;
    }
    return { block, keys, at };
  }
}
