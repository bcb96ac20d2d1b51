// A watch: changes of a span of keys from a revision on, in order, each once. It reads the history at its own pace, so
// that a slow one holds nothing but its place; when its place is about to be forgotten it is ended.

import { create } from "@bufbuild/protobuf";
import { minOf, type NodeId } from "../../../core/types.js";
import {
  type WatchEvent,
  WatchEvent_Kind,
  WatchEventSchema,
  type WatchResponse,
  WatchResponseSchema,
} from "../../../gen/service_pb.js";
import { RaftNodeError } from "../../../node/errors.js";
import type { Clock } from "../../../node/ports.js";
import { ServiceError } from "../../../services/connect-errors.js";
import type { KeySpan } from "../kv-key-range.js";
import { keyValue } from "../kv-record.js";
import { type KvEvent, type KvHistory, lacksPrevious } from "./kv-history.js";

export interface WatchOptions {
  readonly history: KvHistory;
  readonly span: KeySpan;
  /** The first revision of interest; 0n: the one behind the newest. */
  readonly fromRevision: bigint;
  readonly previousValues: boolean;
  /** Of one revision; more are left out, all of them. Default 8 MiB. */
  readonly maxPreviousBytes?: number | undefined;
  readonly progressIntervalMs: number;
  readonly clock: Clock;
  readonly signal: AbortSignal;
  /** Throws when nothing of what this node has may be told any more. Asked before every response. */
  readonly requireServing: () => void;
  /** Called before every progress mark but the first: an error ends the watch, so that the client goes on at another node. */
  readonly interruption: () => Error | undefined;
  /** Told when everything has been delivered, and when the watch goes on after that. */
  readonly idle?: (isIdle: boolean) => void;
}

/** A large revision is read in several turns. */
interface Unfinished {
  readonly events: KvEvent[];
  readonly position: number;
}

/** A response is sent when it holds this much, and never cuts a revision in two. */
const RESPONSE_EVENTS = 1_000;
const RESPONSE_BYTES = 1024 * 1024;
/** Revisions that are looked at before others have their turn. */
const SCAN_REVISIONS = 4_096;
const MAX_PREVIOUS_BYTES = 8 * 1024 * 1024;

/**
 * Ends normally when `signal` fires, with a last progress mark: a client that continues at another node does so from there.
 * @throws ServiceError `compacted`, `watcherTooSlow`, `shuttingDown`; what `requireServing` throws and `interruption` returns.
 */
export async function* watchChanges(options: WatchOptions): AsyncGenerator<WatchResponse> {
  const { history, clock, signal, progressIntervalMs } = options;
  options.requireServing();
  const begunAt = history.head;
  let next = options.fromRevision === 0n ? begunAt + 1n : options.fromRevision;
  history.requireNotCompacted(next);
  let told = next - 1n;
  yield create(WatchResponseSchema, { revision: told });
  let sentMs = clock.nowMs();
  let unfinished: Unfinished | undefined;
  const isMarkDue = () => told < history.remindedAt || clock.nowMs() - sentMs >= progressIntervalMs;
  while (!signal.aborted) {
    const turn = next <= history.head || isMarkDue() ? history.turns.next() : undefined;
    if (turn !== undefined) {
      await turn;
      if (signal.aborted) break;
    }
    if (history.ended) throw new RaftNodeError("nodeStopped", "this node is stopping: watch another one");
    options.requireServing();
    requireKeepingUp(history, next, begunAt);
    const part = collect(options, next, unfinished);
    next = part.next;
    unfinished = part.unfinished;
    if (part.events.length > 0) {
      told = next - 1n;
      yield create(WatchResponseSchema, { revision: told, events: part.events });
      sentMs = clock.nowMs();
      continue;
    }
    // There is more to look at, in its next turn.
    if (next <= history.head) continue;
    if (isMarkDue()) {
      const interruption = options.interruption();
      if (interruption !== undefined) throw interruption;
      told = next - 1n;
      yield create(WatchResponseSchema, { revision: told });
      sentMs = clock.nowMs();
      continue;
    }
    options.idle?.(true);
    // What was seen is all there is, and what others change meanwhile need not be looked at.
    const seen = await waitForChange(progressIntervalMs - (clock.nowMs() - sentMs), options);
    // A watch may begin in the future.
    if (seen !== undefined && seen > next) next = seen;
    options.idle?.(false);
  }
  if (next - 1n === told) return;
  options.requireServing();
  yield create(WatchResponseSchema, { revision: next - 1n });
}

/**
 * An `interruption` for nodes that are cut off, whose watches would wait for ever: no leader at two progress marks in a row.
 */
export function detectIsolation(node: { readonly leaderId: NodeId | undefined }): () => Error | undefined {
  let wasLed = true;
  return () => {
    const isLed = node.leaderId !== undefined;
    const isIsolated = !wasLed && !isLed;
    wasLed = isLed;
    if (!isIsolated) return undefined;
    return new RaftNodeError("noLeader", "this node has had no leader for a while: watch another one");
  };
}

/** One that began far back may catch up; one that fell back so far is ended while it can still go on elsewhere. */
function requireKeepingUp(history: KvHistory, next: bigint, begunAt: bigint): void {
  if (next > begunAt && next > history.floor && history.isNearlyCompacted(next) && next <= history.head) {
    throw new ServiceError(
      "watcherTooSlow",
      `this watch takes its events more slowly than they come: it has had all up to revision ${next - 1n}, the newest is ${history.head}; go on from ${next}`,
    );
  }
  history.requireNotCompacted(next);
}

/** @param unfinished what was read of the revision `from` in earlier turns */
function collect(
  { history, span, previousValues, maxPreviousBytes = MAX_PREVIOUS_BYTES }: WatchOptions,
  from: bigint,
  unfinished: Unfinished | undefined,
): { readonly next: bigint; readonly events: WatchEvent[]; readonly unfinished?: Unfinished } {
  const events: WatchEvent[] = [];
  const last = minOf(from + BigInt(SCAN_REVISIONS - 1), history.head);
  let next = from;
  let bytes = 0;
  for (; next <= last && events.length < RESPONSE_EVENTS && bytes < RESPONSE_BYTES; next += 1n) {
    const begun = next === from ? unfinished : undefined;
    const part = history.read(next, span, begun?.position);
    const wanted = begun?.events ?? [];
    for (const event of part.events) wanted.push(event);
    if (part.next !== undefined) return { next, events, unfinished: { events: wanted, position: part.next } };
    const previousBytes = wanted.reduce((sum, { previous }) => sum + (previous?.value.length ?? 0), 0);
    const previous = !previousValues ? "none" : previousBytes > maxPreviousBytes ? "omitted" : "all";
    for (const event of wanted) events.push(watchEvent(event, next, previous));
    bytes += part.bytes;
  }
  return { next, events };
}

function watchEvent(event: KvEvent, revision: bigint, wanted: "none" | "omitted" | "all"): WatchEvent {
  const { key, record, previous } = event;
  const kind = record === undefined ? WatchEvent_Kind.DELETE : WatchEvent_Kind.SET;
  const entry = record === undefined ? { key, modRevision: revision } : keyValue(key, record);
  if (wanted === "none") return create(WatchEventSchema, { kind, entry });
  const previousOmitted = lacksPrevious(event) || (wanted === "omitted" && previous !== undefined);
  if (previousOmitted || previous === undefined) {
    return create(WatchEventSchema, { kind, entry, previousOmitted });
  }
  return create(WatchEventSchema, { kind, entry, previous: keyValue(key, previous) });
}

/** Resolves with the next revision of interest, as far as that is known. */
function waitForChange(
  delayMs: number,
  { history, span, clock, signal }: WatchOptions,
): Promise<bigint | undefined> {
  return new Promise((resolve) => {
    const done = (next: bigint | undefined) => {
      cancelTimer();
      cancelChange();
      signal.removeEventListener("abort", end);
      resolve(next);
    };
    const end = () => done(history.head + 1n);
    const cancelTimer = clock.after(delayMs, end);
    const cancelChange = history.onChange(span, done);
    signal.addEventListener("abort", end, { once: true });
  });
}
