// A watch delivers the changes of a span of keys from a revision on, in order and exactly once. It reads the history at its own
// pace, so a slow watch holds only its position. It ends when that position is about to be removed from the history.

import { create } from "@bufbuild/protobuf";
import { minOf, type NodeId } from "../../../core/types.js";
import { type WatchEvent, type WatchResponse, WatchResponseSchema } from "../../../gen/service_pb.js";
import { RaftNodeError } from "../../../node/errors.js";
import type { Clock } from "../../../node/ports.js";
import { ServiceError } from "../../../services/connect-errors.js";
import type { KeySpan } from "../kv-key-range.js";
import { ChangeWaiter } from "./change-waiter.js";
import type { KvHistory } from "./kv-history.js";
import { RevisionEvents } from "./watch-events.js";

export interface WatchOptions {
  readonly history: KvHistory;
  readonly span: KeySpan;
  /** The first revision to deliver. 0n starts after the newest one. */
  readonly fromRevision: bigint;
  readonly previousValues: boolean;
  /** If the previous values of one revision exceed this size, all of them are omitted. Default 8 MiB. */
  readonly maxPreviousBytes?: number | undefined;
  /** Returns the size at which a response is complete. Default 1 MiB. */
  readonly responseBytes?: (() => number) | undefined;
  readonly progressIntervalMs: number;
  readonly clock: Clock;
  readonly signal: AbortSignal;
  /** Called before every response. Throws if this node may no longer serve its state. */
  readonly requireServing: () => void;
  /** Called before every progress mark but the first: an error ends the watch, so that the client moves to another node. */
  readonly interruption: () => Error | undefined;
  /** Called when the watch has delivered everything, and when it wakes up again. */
  readonly idle?: (isIdle: boolean) => void;
}

/** A large revision is read in several turns. */
interface Unfinished {
  readonly found: RevisionEvents;
  readonly position: number;
}

/** The events of consecutive revisions. Watches share them, so they must not be modified. */
interface Part {
  readonly next: bigint;
  readonly events: WatchEvent[];
  readonly bytes: number;
  readonly unfinished?: Unfinished;
}

interface SharedRead extends Pick<WatchOptions, "span" | "previousValues" | "maxPreviousBytes"> {
  readonly from: bigint;
  readonly floor: bigint;
  readonly part: Part;
}

/** A response is sent when it holds this much, and never cuts a revision in two. */
const RESPONSE_EVENTS = 1_000;
const RESPONSE_BYTES = 1024 * 1024;
/** The maximum number of revisions that a watch scans in one turn. */
const SCAN_REVISIONS = 4_096;
const MAX_PREVIOUS_BYTES = 8 * 1024 * 1024;
const NO_EVENTS = create(WatchResponseSchema);

const lastReads = new WeakMap<KvHistory, SharedRead>();

/**
 * Yields the responses of a watch. When `signal` fires, it ends with a last progress mark, from which a client can resume on
 * another node.
 * @throws ServiceError `compacted`, `watcherTooSlow` or `shuttingDown`, or an error from `requireServing` or `interruption`
 */
export async function* watchChanges(options: WatchOptions): AsyncGenerator<WatchResponse> {
  const { history, clock, signal, progressIntervalMs } = options;
  options.requireServing();
  const startRevision = history.head;
  let next = options.fromRevision === 0n ? startRevision + 1n : options.fromRevision;
  history.requireNotCompacted(next);
  let delivered = next - 1n;
  yield create(WatchResponseSchema, { revision: delivered });
  let sentMs = clock.nowMs();
  let unfinished: Unfinished | undefined;
  const isMarkDue = (): boolean =>
    delivered < history.remindedAt || clock.nowMs() - sentMs >= progressIntervalMs;
  const waiter = new ChangeWaiter(options);
  try {
    while (!signal.aborted) {
      const turn = next <= history.head || isMarkDue() ? history.turns.next() : undefined;
      if (turn !== undefined) {
        await turn;
        if (signal.aborted) break;
      }
      if (history.ended) throw new RaftNodeError("nodeStopped", "this node is stopping: watch another one");
      options.requireServing();
      requireKeepingUp(history, next, startRevision);
      const part =
        unfinished === undefined ? collectShared(options, next) : collect(options, next, unfinished);
      next = part.next;
      unfinished = part.unfinished;
      if (part.events.length > 0) {
        delivered = next - 1n;
        // `create` would copy the list, by which watches recognize events that they share.
        yield { ...NO_EVENTS, revision: delivered, events: part.events };
        sentMs = clock.nowMs();
        continue;
      }
      // The scan continues in the next turn.
      if (next <= history.head) continue;
      if (isMarkDue()) {
        const interruption = options.interruption();
        if (interruption !== undefined) throw interruption;
        delivered = next - 1n;
        yield create(WatchResponseSchema, { revision: delivered });
        sentMs = clock.nowMs();
        continue;
      }
      options.idle?.(true);
      // Revisions that do not concern the watch while it waits need not be scanned.
      const seen = await waiter.wait(progressIntervalMs - (clock.nowMs() - sentMs));
      // A watch may begin in the future.
      if (seen !== undefined && seen > next) next = seen;
      options.idle?.(false);
    }
  } finally {
    waiter.close();
  }
  if (next - 1n === delivered) return;
  options.requireServing();
  yield create(WatchResponseSchema, { revision: next - 1n });
}

/**
 * Returns an `interruption` for an isolated node, whose watches would wait forever. It fires if there is no leader at two
 * progress marks in a row.
 */
export function detectIsolation(node: { readonly leaderId: NodeId | undefined }): () => Error | undefined {
  let hadLeader = true;
  return () => {
    const hasLeader = node.leaderId !== undefined;
    const isIsolated = !hadLeader && !hasLeader;
    hadLeader = hasLeader;
    if (!isIsolated) return undefined;
    return new RaftNodeError("noLeader", "this node has had no leader for a while: watch another one");
  };
}

/** A watch that began far back may catch up. One that has fallen that far behind ends while another node can still resume it. */
function requireKeepingUp(history: KvHistory, next: bigint, startRevision: bigint): void {
  if (
    next > startRevision &&
    next > history.floor &&
    history.isNearlyCompacted(next) &&
    next <= history.head
  ) {
    throw new ServiceError(
      "watcherTooSlow",
      `this watch consumes events too slowly: it has received everything up to revision ${next - 1n}, and the newest ` +
        `is ${history.head}; resume from ${next}`,
    );
  }
  history.requireNotCompacted(next);
}

/** Watches of the same keys are woken one after the other, so each can usually reuse what the one before it has read. */
function collectShared(options: WatchOptions, from: bigint): Part {
  const { history, span, previousValues, maxPreviousBytes } = options;
  const { head, floor } = history;
  if (from > head) return { next: from, events: [], bytes: 0 };
  const last = lastReads.get(history);
  const isSameRange = last?.from === from && last.part.next === head + 1n && last.floor === floor;
  const isSameContent = last?.previousValues === previousValues && last.maxPreviousBytes === maxPreviousBytes;
  if (isSameRange && isSameContent && isSameSpan(last.span, span)) return last.part;
  const part = collect(options, from, undefined);
  if (part.next > head && part.bytes < RESPONSE_BYTES)
    lastReads.set(history, { span, previousValues, maxPreviousBytes, from, floor, part });
  return part;
}

function isSameSpan(a: KeySpan, b: KeySpan): boolean {
  if (a.key !== undefined || b.key !== undefined) return a.key === b.key;
  if (a.prefix !== undefined || b.prefix !== undefined) return a.prefix === b.prefix;
  return a.start.equals(b.start) && (a.end && b.end ? a.end.equals(b.end) : a.end === b.end);
}

/** @param unfinished the part of revision `from` that was read in earlier turns */
function collect(
  { history, span, previousValues, maxPreviousBytes = MAX_PREVIOUS_BYTES, responseBytes }: WatchOptions,
  from: bigint,
  unfinished: Unfinished | undefined,
): Part {
  const maxBytes = responseBytes?.() ?? RESPONSE_BYTES;
  const events: WatchEvent[] = [];
  const last = minOf(from + BigInt(SCAN_REVISIONS - 1), history.head);
  let next = from;
  let bytes = 0;
  for (; next <= last && events.length < RESPONSE_EVENTS && bytes < maxBytes; next += 1n) {
    const resumed = next === from ? unfinished : undefined;
    const part = history.read(next, span, resumed?.position);
    const found = resumed?.found ?? new RevisionEvents(next, previousValues ? maxPreviousBytes : undefined);
    for (const change of part.events) found.add(change);
    if (part.next !== undefined) return { next, events, bytes, unfinished: { found, position: part.next } };
    for (const event of found.events) events.push(event);
    bytes += part.bytes;
  }
  return { next, events, bytes };
}
