// Reads the events of a watch's next response from the history, as far as the memory that it can reserve allows.

import type { WatchEvent } from "../../../gen/raftnode/kv_pb.js";
import { minOf } from "../../../raft/core/types.js";
import { ServiceError } from "../../../raft/routing/errors.js";
import type { ResponseMemory } from "../../../rpc/memory/reservation.js";
import type { KeySpan } from "../kv-key-range.js";
import { MESSAGE_COPIES, MemoryShortage } from "../ranges/read-memory.js";
import type { KvHistory } from "./kv-history.js";
import { RevisionEvents } from "./watch-events.js";

export interface WatchQuery {
  readonly history: KvHistory;
  readonly span: KeySpan;
  readonly previousValues: boolean;
  /** If the previous values of one revision exceed this size, all of them are omitted. Default 8 MiB. */
  readonly maxPreviousBytes?: number | undefined;
  /** Returns the size at which a response is complete. Default 1 MiB. */
  readonly responseBytes?: (() => number) | undefined;
  readonly memory: ResponseMemory;
}

export interface WatchPosition {
  /** The next revision to deliver. */
  readonly next: bigint;
  /** What has been read of that revision, if it is too large for one turn. */
  readonly unfinished?: { readonly found: RevisionEvents; readonly position: number } | undefined;
}

/** The events of consecutive revisions, and the position after them. Watches share them, so they must not be modified. */
export interface WatchPart extends WatchPosition {
  readonly events: WatchEvent[];
  /** The size of the changes that were read. */
  readonly bytes: number;
  readonly memoryBytes: number;
}

interface SharedRead extends Pick<WatchQuery, "span" | "previousValues" | "maxPreviousBytes"> {
  readonly from: bigint;
  readonly floor: bigint;
  readonly isHeld: boolean;
  readonly maxBytes: number;
  readonly part: WatchPart;
}

/** A response is sent when it holds this much, and never cuts a revision in two. */
const RESPONSE_EVENTS = 1_000;
const RESPONSE_BYTES = 1024 * 1024;
/** The maximum number of revisions that a watch scans in one turn. */
const SCAN_REVISIONS = 4_096;
const MAX_PREVIOUS_BYTES = 8 * 1024 * 1024;
/** A shared part stays in memory until the next one replaces it. */
const MAX_SHARED_BYTES = 4 * 1024 * 1024;

const lastReads = new WeakMap<KvHistory, SharedRead>();

/**
 * Watches of the same keys are woken one after the other, so each can usually reuse what the one before it has read.
 * @param isHeld see `KvHistory.holdFor`
 * @throws ServiceError `compacted` for a revision whose events exceed the largest reservation; StorageFault
 */
export function readPart(query: WatchQuery, at: WatchPosition, isHeld: boolean): WatchPart | MemoryShortage {
  const { history, span, previousValues, maxPreviousBytes, memory } = query;
  const { head, floor } = history;
  const maxBytes = query.responseBytes?.() ?? RESPONSE_BYTES;
  const isComplete = ({ next, bytes }: WatchPart): boolean => next === head + 1n || bytes >= maxBytes;
  const last = lastReads.get(history);
  const isSameRange = last?.from === at.next && last.floor === floor && last.isHeld === isHeld;
  const isSameContent = last?.previousValues === previousValues && last.maxPreviousBytes === maxPreviousBytes;
  if (isSameRange && isSameContent && last.maxBytes === maxBytes && isSameSpan(last.span, span)) {
    const { part } = last;
    if (isComplete(part) && memory.tryReserve(part.memoryBytes)) return part;
  }
  const part = collect(query, at, isHeld, maxBytes);
  if (part instanceof MemoryShortage || part.unfinished !== undefined) return part;
  if (isComplete(part) && part.bytes < MAX_SHARED_BYTES)
    lastReads.set(history, {
      span,
      previousValues,
      maxPreviousBytes,
      from: at.next,
      floor,
      isHeld,
      maxBytes,
      part,
    });
  return part;
}

function isSameSpan(a: KeySpan, b: KeySpan): boolean {
  if (a.key !== undefined || b.key !== undefined) return a.key === b.key;
  if (a.prefix !== undefined || b.prefix !== undefined) return a.prefix === b.prefix;
  return a.start.equals(b.start) && (a.end && b.end ? a.end.equals(b.end) : a.end === b.end);
}

function collect(
  { history, span, previousValues, maxPreviousBytes = MAX_PREVIOUS_BYTES, memory }: WatchQuery,
  at: WatchPosition,
  isHeld: boolean,
  maxBytes: number,
): WatchPart | MemoryShortage {
  const events: WatchEvent[] = [];
  const last = minOf(at.next + BigInt(SCAN_REVISIONS - 1), history.head);
  let next = at.next;
  let bytes = 0;
  let memoryBytes = 0;
  for (; next <= last && events.length < RESPONSE_EVENTS && bytes < maxBytes; next += 1n) {
    const resumed = next === at.next ? at.unfinished : undefined;
    const read = history.read(next, span, resumed?.position, isHeld);
    const found = resumed?.found ?? new RevisionEvents(next, previousValues ? maxPreviousBytes : undefined);
    // A large revision begins a response of its own, so that nothing of it is in memory while an earlier one is sent.
    if (read.next !== undefined && events.length > 0) break;
    for (const change of read.events) found.add(change);
    const neededBytes = memoryBytes + MESSAGE_COPIES * found.bytes;
    if (!memory.tryReserve(neededBytes)) {
      if (events.length > 0) break;
      if (neededBytes > memory.maxBytes) throw tooManyEvents(next);
      return read.next === undefined ? new MemoryShortage(neededBytes) : MemoryShortage.beyond(neededBytes);
    }
    if (read.next !== undefined)
      return { next, events, bytes, memoryBytes, unfinished: { found, position: read.next } };
    for (const event of found.events) events.push(event);
    // A large revision is shared whole or not at all, so its size must include the earlier turns.
    bytes += Math.max(read.bytes, found.bytes);
    memoryBytes = neededBytes;
  }
  return { next, events, bytes, memoryBytes };
}

/** Clients recover from `compacted` by reading the keys again, which they can do in pages. */
function tooManyEvents(revision: bigint): ServiceError {
  return new ServiceError(
    "compacted",
    `the changes of revision ${revision} do not fit into this node's memory: read the current state and continue from its revision`,
  );
}
