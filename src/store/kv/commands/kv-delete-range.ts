// Deletes the keys of a span at one revision. Pure.

import type { Work } from "../../../util/work.js";
import { keyLength } from "../kv-key.js";
import type { KeySpan } from "../kv-key-range.js";
import {
  type CommandLimits,
  MAX_DELETED_BYTES,
  MAX_DELETED_EVENT_BYTES,
  MAX_DELETED_KEYS,
} from "../kv-limits.js";
import type { KeyRecord } from "../kv-record.js";
import type { KvView } from "./kv-view.js";

/** The size of an entry in a message, in addition to its key and value. */
export const ENTRY_BYTES = 64;
const ENTRY_BYTES_BEFORE_FORMAT_6 = 48;

export interface Deletion {
  readonly span: KeySpan;
  /** Whether the deleted entries are part of the response. */
  readonly returnsPrevious: boolean;
  /** If 0 or absent, every key is deleted. */
  readonly limit?: number | undefined;
  /** The size limit of the returned entries, from format 6 on. Default MAX_DELETED_EVENT_BYTES. */
  readonly maxBytes?: number | undefined;
}

/** Tracks how much the bounded deletions of one command have deleted. */
export class DeletionBudget {
  #keys = 0;
  #valueBytes = 0;
  #messageBytes = 0;

  constructor(private readonly limits: CommandLimits) {}

  /** Returns whether the key fits. */
  take(entry: KeyRecord, { returnsPrevious, maxBytes = MAX_DELETED_EVENT_BYTES }: Deletion): boolean {
    if (!this.limits.countsKeys) {
      this.#messageBytes += returnedBytes(entry);
      return this.#messageBytes <= maxBytes;
    }
    const { length } = entry.record.value;
    this.#keys += 1;
    this.#valueBytes += length;
    this.#messageBytes +=
      ENTRY_BYTES_BEFORE_FORMAT_6 + Buffer.byteLength(entry.key, "utf8") + (returnsPrevious ? length : 0);
    return (
      this.#keys <= MAX_DELETED_KEYS &&
      this.#valueBytes <= MAX_DELETED_BYTES &&
      this.#messageBytes <= MAX_DELETED_EVENT_BYTES
    );
  }
}

/** The size that a deleted entry adds to a response. */
export function returnedBytes({ key, record }: KeyRecord): number {
  return ENTRY_BYTES + keyLength(key) + record.value.length;
}

/** Whether a DeletionBudget applies. */
export function isBounded({ limits }: KvView, { returnsPrevious, limit = 0 }: Deletion): boolean {
  return limits.boundsDeletions || returnsPrevious || (limits.countsKeys && limit > 0);
}

/** Visits the keys that a deletion would delete. Returns whether its limit or its budget leaves some out. */
export function* visitDeletion(
  view: KvView,
  deletion: Deletion,
  visit: (entry: KeyRecord) => void,
  budget = new DeletionBudget(view.limits),
): Work<boolean> {
  const isBudgeted = isBounded(view, deletion);
  let left = deletion.limit || Number.POSITIVE_INFINITY;
  for (const chunk of view.reader.scan(deletion.span, { expected: left + 1 })) {
    for (const entry of chunk) {
      if (left === 0 || (isBudgeted && !budget.take(entry, deletion))) return true;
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

export function tooManyKeys({ countsKeys }: CommandLimits): string {
  if (!countsKeys)
    return "the deleted entries do not fit into one response: delete them in parts, or without their previous values";
  return `more keys are in the range than one revision can lose (${MAX_DELETED_KEYS.toLocaleString("en")} keys, or fewer large ones): delete them in parts, with a limit`;
}
