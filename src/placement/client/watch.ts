// A watch that continues at another node when one fails, from the last revision that it received: every event comes once and in
// order.

import { type CallOptions, createClient } from "@connectrpc/connect";
import type PQueue from "p-queue";
import { withShallowJson } from "../../core/json-view.js";
import {
  KvService,
  type WatchEvent,
  WatchEvent_Kind,
  WatchRequestSchema,
  type WatchResponse,
} from "../../gen/service_pb.js";
import { systemClock } from "../../node/loop/system-clock.js";
import { encodeInput } from "../../rpc/exchange/exchange-transport.js";
import { isTlsMismatch } from "../../rpc/transport-errors.js";
import type { PeerDialer } from "../../services/leader/forwarding.js";
import { type Backoff, backoffMs } from "../../util/backoff.js";
import { delay } from "../../util/delay.js";
import { abortedWith } from "./abort.js";
import { type Failure, failureOf, PlacementError } from "./error.js";
import type { KeySpace } from "./key-space.js";
import { type KeyedEntry, type KeySelection, keyedEntry } from "./kv.js";

export interface WatchClientOptions {
  /** The first revision of interest. Default: from now on, as the node that is asked first sees it. */
  readonly fromRevision?: bigint | undefined;
  /** With every event, what the key had before. */
  readonly previousValues?: boolean | undefined;
  /** After this long without an event, a progress mark. In [100, 600,000]; default 10,000. */
  readonly progressIntervalMs?: number | undefined;
  /** Ends the watch. */
  readonly signal?: AbortSignal | undefined;
}

export type WatchedChange = {
  /** What the key had before, with `previousValues`. Undefined: it did not exist, unless `previousOmitted`. */
  readonly previous: KeyedEntry | undefined;
  /** The key existed, and what it had is left out: too much was replaced at once. */
  readonly previousOmitted: boolean;
} & (
  | { readonly kind: "set"; readonly entry: KeyedEntry }
  | {
      readonly kind: "delete";
      readonly key: string;
      /** Of the deletion. */
      readonly modRevision: bigint;
    }
);

export interface WatchUpdate {
  /** Everything up to and including this revision has been delivered. */
  readonly revision: bigint;
  /** In order; none: a progress mark. */
  readonly changes: readonly WatchedChange[];
}

export interface WatchContext {
  /** May change while the watch goes on. */
  readonly endpoints: () => readonly string[];
  readonly dialer: PeerDialer;
  /** Where watches wait for their first response: a node that is lost leaves thousands that all want another one. */
  readonly opening: PQueue;
  /** When a watch of this client was last answered, by `performance.now()`. */
  readonly answeredMs: () => number;
  readonly space: KeySpace;
  readonly random: () => number;
  readonly isClosed: () => boolean;
  /** Called with every response: a client that only watches has no other occasion to learn of new members. */
  readonly onResponse: (endpoint: string, isFirst: boolean) => void;
}

/** What nodes take 0 for. */
const DEFAULT_PROGRESS_MS = 10_000;
/** After so many progress intervals without a response, another node is tried. */
const SILENT_INTERVALS = 2;
const MIN_SILENCE_MS = 2_000;
const BACKOFF: Backoff = { firstMs: 20, longestMs: 1_000 };
/** Nodes that do not answer may still keep the changes that the others have compacted: they are tried again for so many rounds. */
const ROUNDS_BEFORE_COMPACTED = 4;
/** Besides failures that may pass: what another node may do better. */
const RESUMABLE: ReadonlySet<string> = new Set(["compacted", "watcherTooSlow"]);

/**
 * Ends when the signal fires or the client is closed.
 * @throws PlacementError: `compacted` when no node that can be asked keeps the changes from the revision on; `unreachable` when
 *   certificates keep it from every node from the start; `invalidArgument` and the like when going on elsewhere would not help.
 */
export async function* watchKeys(
  context: WatchContext,
  keys: KeySelection,
  options: Omit<WatchClientOptions, "signal">,
  signal: AbortSignal,
): AsyncGenerator<WatchUpdate> {
  const { random } = context;
  const range = context.space.range(keys);
  let next = options.fromRevision ?? 0n;
  let storeId = 0n;
  let at = Math.floor(random() * context.endpoints().length);
  const failures = new WatchFailures();
  let retry = { failedMs: 0, waitMs: 0 };
  const isOver = () => signal.aborted || context.isClosed();
  while (!isOver()) {
    const endpoints = context.endpoints();
    const endpoint = endpoints[at % endpoints.length] ?? "";
    const stream = new WatchStream(options.progressIntervalMs || DEFAULT_PROGRESS_MS, signal);
    /** Of a revision whose other events are still to come. */
    const pendingEvents: WatchEvent[] = [];
    let isReached = false;
    let failure: Failure;
    try {
      const request = {
        range,
        fromRevision: next,
        storeId,
        previousValues: options.previousValues ?? false,
        progressIntervalMs: options.progressIntervalMs ?? 0,
      };
      // A watch has no deadline: it would try for ever to send what cannot be sent.
      encodeInput(WatchRequestSchema, request);
      for await (const response of inTurn(context, stream, retry, () =>
        createClient(KvService, context.dialer.dial(endpoint)).watch(request, stream.callOptions),
      )) {
        // The time that the caller takes is not the node's silence.
        stream.stopTimer();
        context.onResponse(endpoint, !isReached);
        isReached = true;
        failures.clear();
        storeId ||= response.storeId;
        pendingEvents.push(...response.events);
        if (!response.partial) {
          next = response.revision + 1n;
          yield watchUpdate(response.revision, pendingEvents.splice(0), context.space);
        }
        stream.startTimer();
      }
      failure = failureOf(new Error("the node ended the watch"), endpoint, false, () => true);
    } catch (error) {
      failure = failureOf(error, endpoint, false, (failed) => context.dialer.neverSent(failed));
    } finally {
      stream.close();
    }
    if (isOver()) return;
    at += 1;
    failures.add(failure, endpoints);
    retry = { failedMs: performance.now(), waitMs: failures.waitMs(endpoints, random) };
  }
}

/** Of a watch, since something came. */
class WatchFailures {
  /** The nodes that have said that the revision is too long ago. */
  readonly #compactedAt = new Set<string>();
  /** The nodes at which a certificate was refused. Undefined once the watch was answered: then it outlasts a botched renewal. */
  #mismatchedAt: Set<string> | undefined = new Set();
  #count = 0;

  clear(): void {
    this.#compactedAt.clear();
    this.#mismatchedAt = undefined;
    this.#count = 0;
  }

  /** @throws PlacementError when going on elsewhere would not help */
  add({ endpoint, reason, message, isRetryable, cause }: Failure, endpoints: readonly string[]): void {
    this.#count += 1;
    const isCompactedHere = reason === "compacted";
    if (isCompactedHere) this.#compactedAt.add(endpoint);
    const isCompacted =
      endpoints.every((known) => this.#compactedAt.has(known)) ||
      (isCompactedHere && this.#count >= ROUNDS_BEFORE_COMPACTED * endpoints.length);
    if (isTlsMismatch(cause)) this.#mismatchedAt?.add(endpoint);
    const isMisconfigured = endpoints.every((known) => this.#mismatchedAt?.has(known) === true);
    if (!isCompacted && !isMisconfigured && (RESUMABLE.has(reason) || isRetryable)) return;
    throw new PlacementError(message, reason, "notApplied", endpoint, cause);
  }

  /** Every node is asked once before any is asked again. */
  waitMs(endpoints: readonly string[], random: () => number): number {
    const isRoundOver = this.#count % endpoints.length === 0;
    return isRoundOver ? backoffMs(BACKOFF, this.#count / endpoints.length - 1, random) : 0;
  }
}

/**
 * The responses, of which the first is asked for when the queue lets it. The wait before another attempt keeps its place there:
 * when no node answers, thousands of watches try no more often than a few. As soon as one is answered, all continue.
 */
async function* inTurn(
  { opening, answeredMs, isClosed }: WatchContext,
  stream: WatchStream,
  { failedMs, waitMs }: { readonly failedMs: number; readonly waitMs: number },
  watch: () => AsyncIterable<WatchResponse>,
): AsyncGenerator<WatchResponse> {
  const { responses, first } = await opening.add(
    async () => {
      const isDelayed = waitMs > 0 && answeredMs() <= failedMs && !isClosed();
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

/** One stream: ended with the watch, or when the node has been silent for too long. */
class WatchStream {
  readonly callOptions: CallOptions;
  readonly #controller: AbortController;
  readonly #silenceMs: number;
  readonly #abort = () => this.#controller.abort();
  #timer: NodeJS.Timeout | undefined;

  constructor(progressIntervalMs: number, signal: AbortSignal) {
    this.#controller = abortedWith(signal);
    this.#silenceMs = Math.max(progressIntervalMs * SILENT_INTERVALS, MIN_SILENCE_MS);
    // Watches have no deadline: 0 stands for none.
    this.callOptions = { signal: this.signal, timeoutMs: 0 };
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  /** From now on the node has to say something within its time. */
  startTimer(): void {
    this.#timer = setTimeout(this.#abort, this.#silenceMs);
  }

  stopTimer(): void {
    clearTimeout(this.#timer);
  }

  close(): void {
    this.stopTimer();
    // A stream that its caller left in the middle would stay open.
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
