// Deletes the keys of a span at one revision. Pure.

import type { KeySpan } from "../kv-key-range.js";
import { MAX_DELETED_BYTES, MAX_DELETED_EVENT_BYTES, MAX_DELETED_KEYS } from "../kv-limits.js";
import type { Work } from "../kv-work.js";
import type { KeyRecord } from "../tables/kv-reader.js";
import type { KvView } from "./kv-command.js";

/** The size of an entry in a message, in addition to its key and value. */
const OVERHEAD_BYTES = 48;

export interface Deletion {
  readonly span: KeySpan;
  /** Whether the deleted entries are part of the response. */
  readonly returnsPrevious: boolean;
  /** If 0 or absent, every key is deleted. */
  readonly limit?: number | undefined;
}

/** Tracks how much the bounded deletions of one command may still delete. */
export class DeletionBudget {
  #keys = MAX_DELETED_KEYS;
  #bytes = MAX_DELETED_BYTES;
  #messageBytes = MAX_DELETED_EVENT_BYTES;

  /** Returns whether the key fits. */
  take({ key, record }: KeyRecord, returnsValues: boolean): boolean {
    const keyBytes = Buffer.byteLength(key, "utf8") + OVERHEAD_BYTES;
    this.#keys -= 1;
    this.#bytes -= record.value.length;
    this.#messageBytes -= keyBytes + (returnsValues ? record.value.length : 0);
    return this.#keys >= 0 && this.#bytes >= 0 && this.#messageBytes >= 0;
  }
}

/** Whether a DeletionBudget applies. */
export function isBounded(view: KvView, { returnsPrevious, limit = 0 }: Deletion): boolean {
  return view.limits.boundsDeletions || returnsPrevious || limit > 0;
}

/** Visits the keys that a deletion would delete. Returns whether its limit or its budget leaves some out. */
export function* visitDeletion(
  view: KvView,
  deletion: Deletion,
  visit: (entry: KeyRecord) => void,
  budget = new DeletionBudget(),
): Work<boolean> {
  const { span, returnsPrevious } = deletion;
  const isBudgeted = isBounded(view, deletion);
  let left = deletion.limit || Number.POSITIVE_INFINITY;
  for (const chunk of view.reader.scan(span, { expected: left + 1 })) {
    for (const entry of chunk) {
      if (left === 0 || (isBudgeted && !budget.take(entry, returnsPrevious))) return true;
      left -= 1;
      visit(entry);
    }
    yield;
  }
  return false;
}

export interface Deleted {
  readonly count: number;
  /** Empty unless the deletion returns them. */
  readonly previous: readonly KeyRecord[];
  readonly more: boolean;
}

export function* deleteRange(view: KvView, deletion: Deletion): Work<Deleted> {
  const previous: KeyRecord[] = [];
  let count = 0;
  const more = yield* visitDeletion(view, deletion, (entry) => {
    view.remove(entry.key, entry.record);
    if (deletion.returnsPrevious) previous.push(entry);
    count += 1;
  });
  return { count, previous, more };
}

export const TOO_MANY_KEYS = `more keys are in the range than one revision can lose (${MAX_DELETED_KEYS.toLocaleString("en")} keys, or fewer large ones): delete them in parts, with a limit`;
