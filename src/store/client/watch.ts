// A watch that resumes on another node after a failure, from the last revision received. Every event is delivered once, in order.

import { type CallOptions, createClient } from "@connectrpc/connect";
import { type AttemptFailure, failureOf, PlacementError } from "../../client/error.js";
import type { BalancerProbes } from "../../client/failover.js";
import { DISPLACED, OTHER_HISTORY } from "../../client/known-cluster.js";
import type { KnownNodes } from "../../client/known-nodes.js";
import {
  KvService,
  type WatchEvent,
  WatchEvent_Kind,
  WatchRequestSchema,
  type WatchResponse,
} from "../../gen/raftnode/kv_pb.js";
import { withShallowJson } from "../../raft/core/json-view.js";
import { isTlsMismatch } from "../../rpc/transport-errors.js";
import { encodeInput } from "../../rpc/wire/encode-input.js";
import { abortedWith } from "../../util/aborted-with.js";
import { type Backoff, backoffMs } from "../../util/backoff.js";
import type { Cancel } from "../../util/clock.js";
import { delay } from "../../util/delay.js";
import { systemClock } from "../../util/system-clock.js";
import { TaskQueue } from "../../util/task-queue.js";
import type { KeySelection, KeySpace } from "./key-space.js";
import { type KeyedEntry, keyedEntry } from "./kv.js";

/** Options of `PlacementClient.watch`. */
export interface WatchClientOptions {
  /** The first revision to watch. Default: changes from now on, as seen by the first node contacted. */
  readonly fromRevision?: bigint | undefined;
  /** Whether each event includes the key's previous entry. */
  readonly previousValues?: boolean | undefined;
  /** The longest time without events before a progress notification is sent. In [100, 600,000]; default 10,000. */
  readonly progressIntervalMs?: number | undefined;
  /** Ends the watch. */
  readonly signal?: AbortSignal | undefined;
}

/** A key that was set or deleted, as reported by a watch. */
export type WatchedChange = {
  /** The key's previous entry, if `previousValues` is set. Undefined if the key did not exist or `previousOmitted` is true. */
  readonly previous: KeyedEntry | undefined;
  /** True if the key existed but its previous entry is omitted, because too much data was replaced at once. */
  readonly previousOmitted: boolean;
} & (
  | { readonly kind: "set"; readonly entry: KeyedEntry }
  | {
      readonly kind: "delete";
      readonly key: string;
      /** The revision of the deletion. */
      readonly modRevision: bigint;
    }
);

/** A batch of changes from a watch, or a progress notification. */
export interface WatchUpdate {
  /** Everything up to and including this revision has been delivered. */
  readonly revision: bigint;
  /** The changes, in order. Empty in a progress notification. */
  readonly changes: readonly WatchedChange[];
}

export interface WatchContext {
  readonly nodes: KnownNodes;
  readonly probes: BalancerProbes;
  readonly opening: OpeningWatches;
  readonly space: KeySpace;
}

/** Limits a client's watches that wait for their first response, because a failed node can leave thousands to reconnect at once. */
export class OpeningWatches {
  readonly queue = new TaskQueue(64);
  /** The `performance.now()` time at which a watch last got its first response. */
  respondedMs = Number.NEGATIVE_INFINITY;
}

/** The interval that nodes use when the request says 0. */
const DEFAULT_PROGRESS_MS = 10_000;
/** Another node is tried after this many progress intervals without a response. */
const SILENT_INTERVALS = 2;
const MIN_SILENCE_MS = 2_000;
const BACKOFF: Backoff = { firstMs: 20, longestMs: 1_000 };
/** Unresponsive nodes may still have changes that the others have compacted, so they are retried for this many rounds. */
const ROUNDS_BEFORE_COMPACTED = 4;

/**
 * Watches keys until the signal aborts or the client is closed.
 * @throws PlacementError `compacted` if no reachable node still has the changes from the revision; `unreachable` if certificate
 *   errors block every node from the start; `otherCluster` if the endpoints lead to a cluster that the client does not follow;
 *   `invalidArgument` or similar if trying another node would not help.
 */
export async function* watchKeys(
  context: WatchContext,
  keys: KeySelection,
  options: Omit<WatchClientOptions, "signal">,
  signal: AbortSignal,
): AsyncGenerator<WatchUpdate> {
  const { nodes, probes, opening } = context;
  const range = context.space.range(keys);
  const position = new WatchPosition(nodes, options.fromRevision ?? 0n);
  let at = Math.floor(nodes.random() * nodes.endpoints.length);
  const failures = new WatchFailures();
  let retry = { failedMs: 0, waitMs: 0 };
  const isOver = () => signal.aborted || nodes.isClosed;
  while (!isOver()) {
    const { endpoints } = nodes;
    const endpoint = endpoints[at % endpoints.length] ?? "";
    const stream = new WatchStream(options.progressIntervalMs || DEFAULT_PROGRESS_MS, signal);
    /** The events received so far of a revision that spans several responses. */
    const pendingEvents: WatchEvent[] = [];
    let isReached = false;
    let failure: AttemptFailure;
    try {
      const request = {
        range,
        fromRevision: position.next,
        storeId: position.storeId,
        previousValues: options.previousValues ?? false,
        progressIntervalMs: options.progressIntervalMs ?? 0,
      };
      // Validate first: a watch has no deadline, so it would retry an unencodable request forever.
      encodeInput(WatchRequestSchema, request);
      for await (const response of whenAdmitted(context, stream, retry, () =>
        createClient(KvService, nodes.dial(endpoint)).watch(request, {
          headers: position.opening(),
          ...stream.callOptions,
        }),
      )) {
        // Time spent in the caller does not count towards the idle timeout.
        stream.stopTimer();
        if (!isReached) opening.respondedMs = performance.now();
        // A client that only watches has no other chance to discover new members.
        nodes.refreshWhenDue(endpoint, !isReached);
        isReached = true;
        failures.clear();
        position.responded(response, endpoint);
        pendingEvents.push(...response.events);
        if (!response.partial) {
          position.next = response.revision + 1n;
          yield watchUpdate(response.revision, pendingEvents.splice(0), context.space);
        }
        stream.startTimer();
      }
      failure = failureOf(new Error("the node ended the watch"), endpoint, false, () => true);
    } catch (error) {
      if (error instanceof PlacementError) throw error;
      failure = failureOf(error, endpoint, false, nodes.neverSent);
    } finally {
      stream.close();
    }
    if (isOver()) return;
    at += 1;
    probes.suspect(endpoint);
    nodes.noteFailure(failure.reason);
    position.requireCluster(failure);
    failures.add(failure, endpoints);
    retry = { failedMs: performance.now(), waitMs: failures.waitMs(endpoints, nodes.random) };
    // The backoff is part of the queue's task, which a failure may have kept from running.
    if (!stream.hasStarted) await delay(systemClock, retry.waitMs, signal);
  }
}

/** Where a watch continues, and in which store. */
class WatchPosition {
  /** 0n until a node has named it. */
  storeId = 0n;
  /** Empty until a node has named it. A recovery before store format 5 changes only this. */
  #clusterId = "";
  /** The client's history to which `next` belongs, and that in which the current stream was opened. */
  readonly #history: { ofNext: number; ofStream: number };
  /** Like `#history`, for the client's count of recoveries. */
  readonly #recoveries: { ofNext: number; ofStream: number };
  #respondedMs = performance.now();

  constructor(
    private readonly nodes: KnownNodes,
    public next: bigint,
  ) {
    this.#history = { ofNext: nodes.history, ofStream: nodes.history };
    this.#recoveries = { ofNext: nodes.recoveries, ofStream: nodes.recoveries };
  }

  /** Returns the headers for a new stream. */
  opening(): KnownNodes["headers"] {
    this.#history.ofStream = this.nodes.history;
    this.#recoveries.ofStream = this.nodes.recoveries;
    return this.nodes.headers;
  }

  /** @throws PlacementError after a recovery, or if the client has switched clusters and the store id does not match */
  responded({ storeId, clusterId }: WatchResponse, endpoint: string): void {
    const history = this.#history;
    const recoveries = this.#recoveries;
    const isSameStore = history.ofNext === history.ofStream || (storeId !== 0n && storeId === this.storeId);
    const isRenamed = clusterId !== "" && this.#clusterId !== "" && clusterId !== this.#clusterId;
    if ((!isSameStore || isRenamed || recoveries.ofNext !== recoveries.ofStream) && this.next > 1n)
      throw new PlacementError(OTHER_HISTORY, "compacted", "notApplied", endpoint, undefined);
    history.ofNext = history.ofStream;
    recoveries.ofNext = recoveries.ofStream;
    this.storeId ||= storeId;
    this.#clusterId = clusterId || this.#clusterId;
    this.#respondedMs = performance.now();
  }

  /** @throws PlacementError if the endpoints lead to a cluster that the client does not follow */
  requireCluster({ endpoint, cause }: AttemptFailure): void {
    if (this.nodes.isDisplacedSince(this.#respondedMs))
      throw new PlacementError(DISPLACED, "otherCluster", "notApplied", endpoint, cause);
  }
}

/** Tracks a watch's failures since its last response. */
class WatchFailures {
  /** The nodes that reported the revision as compacted. */
  readonly #compactedAt = new Set<string>();
  /**
   * The nodes with a certificate error. Undefined once the watch has had a response, so that it survives a bad certificate
   * renewal.
   */
  #mismatchedAt: Set<string> | undefined = new Set();
  #count = 0;

  clear(): void {
    this.#compactedAt.clear();
    this.#mismatchedAt = undefined;
    this.#count = 0;
  }

  /** @throws PlacementError if trying another node would not help */
  add({ endpoint, reason, message, isTransient, cause }: AttemptFailure, endpoints: readonly string[]): void {
    this.#count += 1;
    const isCompactedHere = reason === "compacted";
    if (isCompactedHere) this.#compactedAt.add(endpoint);
    const isCompacted =
      endpoints.every((known) => this.#compactedAt.has(known)) ||
      (isCompactedHere && this.#count >= ROUNDS_BEFORE_COMPACTED * endpoints.length);
    if (isTlsMismatch(cause)) this.#mismatchedAt?.add(endpoint);
    const isMisconfigured = endpoints.every((known) => this.#mismatchedAt?.has(known) === true);
    if (!isCompacted && !isMisconfigured && (isCompactedHere || isTransient)) return;
    throw new PlacementError(message, reason, "notApplied", endpoint, cause);
  }

  /** Returns the backoff delay, which applies only after every node has been tried once. */
  waitMs(endpoints: readonly string[], random: () => number): number {
    const isRoundOver = this.#count % endpoints.length === 0;
    return isRoundOver ? backoffMs(BACKOFF, this.#count / endpoints.length - 1, random) : 0;
  }
}

/**
 * Opens the watch when the queue admits it, and yields its responses. A watch keeps its queue slot during backoff, so while no
 * node responds, thousands of watches retry no more often than a few would. Once one gets a response, all of them continue.
 */
async function* whenAdmitted(
  { opening, nodes }: WatchContext,
  stream: WatchStream,
  { failedMs, waitMs }: { readonly failedMs: number; readonly waitMs: number },
  watch: () => AsyncIterable<WatchResponse>,
): AsyncGenerator<WatchResponse> {
  const { responses, first } = await opening.queue.add(
    async () => {
      const isDelayed = waitMs > 0 && opening.respondedMs <= failedMs && !nodes.isClosed;
      if (isDelayed) await delay(systemClock, waitMs, stream.signal);
      stream.signal.throwIfAborted();
      stream.startTimer();
      const responses = watch()[Symbol.asyncIterator]();
      return { responses, first: await responses.next() };
    },
    { signal: stream.signal },
  );
  for (let step = first; step.done !== true; step = await responses.next()) yield step.value;
}

/** One stream of a watch. It ends with the watch, or when the node has been silent for too long. */
class WatchStream {
  readonly callOptions: CallOptions;
  readonly #controller: AbortController;
  readonly #silenceMs: number;
  readonly #abort = () => this.#controller.abort();
  #cancelTimer: Cancel | undefined;

  constructor(progressIntervalMs: number, signal: AbortSignal) {
    this.#controller = abortedWith(signal);
    this.#silenceMs = Math.max(progressIntervalMs * SILENT_INTERVALS, MIN_SILENCE_MS);
    // Watches have no deadline, which a timeout of 0 expresses.
    this.callOptions = { signal: this.signal, timeoutMs: 0 };
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  get hasStarted(): boolean {
    return this.#cancelTimer !== undefined;
  }

  /** Starts the timeout for the node's next response. */
  startTimer(): void {
    this.#cancelTimer = systemClock.after(this.#silenceMs, this.#abort);
  }

  stopTimer(): void {
    this.#cancelTimer?.();
  }

  close(): void {
    this.stopTimer();
    // A stream that its caller abandoned would otherwise stay open.
    this.#controller.abort();
  }
}

function watchUpdate(revision: bigint, events: readonly WatchEvent[], space: KeySpace): WatchUpdate {
  return withShallowJson({ revision, changes: events.flatMap((event) => watchedChange(event, space)) });
}

function watchedChange(event: WatchEvent, space: KeySpace): WatchedChange[] {
  const { kind, entry, previousOmitted } = event;
  if (entry === undefined) return [];
  const previous = event.previous && keyedEntry(event.previous, space);
  switch (kind) {
    case WatchEvent_Kind.SET:
      return [{ kind: "set", entry: keyedEntry(entry, space), previous, previousOmitted }];
    case WatchEvent_Kind.DELETE: {
      const { key, modRevision } = entry;
      const deletion = {
        kind: "delete" as const,
        key: space.fromStored(key),
        modRevision,
        previous,
        previousOmitted,
      };
      return [withShallowJson(deletion)];
    }
    case WatchEvent_Kind.UNSPECIFIED:
      return [];
  }
}
