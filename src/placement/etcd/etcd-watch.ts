// etcd's Watch service: a client creates and cancels many watches on one stream.

import { create, isMessage, type Message, type MessageInitShape } from "@bufbuild/protobuf";
import { Code, type ConnectError, type HandlerContext, type ServiceImpl } from "@connectrpc/connect";
import {
  type ResponseHeader,
  type Watch,
  type WatchCreateRequest,
  type WatchRequest,
  WatchRequestSchema,
  type WatchResponse,
  WatchResponseSchema,
} from "../../gen/etcd/rpc_pb.js";
import type { WatchEvent } from "../../gen/service_pb.js";
import { RaftNodeError } from "../../node/errors.js";
import type { Cancel } from "../../node/ports.js";
import { ServiceError } from "../../services/connect-errors.js";
import { delay } from "../../util/delay.js";
import { DEFAULT_WATCH_PROGRESS_INTERVAL_MS } from "../config.js";
import { etcdSpan } from "../kv/commands/kv-etcd-range.js";
import { detectIsolation, type WatchOptions, watchChanges } from "../kv/history/kv-watch.js";
import type { KeySpan } from "../kv/kv-key-range.js";
import { runInSlices } from "../kv/kv-work.js";
import { streamWithEtcdErrors } from "./etcd-errors.js";
import { type EtcdParts, etcdHeader } from "./etcd-parts.js";
import type { EtcdStore } from "./etcd-store.js";
import { EventResponses } from "./etcd-watch-events.js";
import { Outbox } from "./outbox.js";

/** A watch ends if two checks in a row find no leader, so that its client moves to another node. */
const ISOLATION_CHECK_MS = 10_000;
/** etcd has the same delay. Some clients start listening only after the response to the creation, and miss events that arrive with it. */
const CATCH_UP_DELAY_MS = 100;
const MAX_WATCHES_PER_STREAM = 10_000;
/** A stream that requires a leader ends after this many election timeouts without one, as in etcd. */
const MAX_LEADERLESS_CHECKS = 3;
/** Clients treat a missing `prev_kv` as an error, so the limit is generous. */
const MAX_PREVIOUS_BYTES = 64 * 1024 * 1024;
/** The id in responses that concern the whole stream. */
const NO_WATCH = -1n;
/** etcd splits the events of a watch that catches up after this many revisions. */
const BATCH_REVISIONS = 1_000;
/** etcd does not limit the size of those batches. Here the watches of a stream share a limit, since each holds a batch in memory. */
const STREAM_BATCH_BYTES = 16 * 1024 * 1024;
const MIN_BATCH_BYTES = 1024 * 1024;
const FIRST_KEY = Buffer.alloc(1);
const COMPACTED = "etcdserver: mvcc: required revision has been compacted";

/** Why the guard emptied a request. */
const refusals = new WeakMap<Message, string>();

/** A client has all of its watches on one stream, so the guard refuses a forbidden watch without ending the stream. */
export function filterWatchRequest(request: Message, { code, rawMessage }: ConnectError): boolean {
  if (!isMessage(request, WatchRequestSchema)) return false;
  request.requestUnion = { case: undefined };
  refusals.set(request, `rpc error: code = ${Code[code]} desc = ${rawMessage}`);
  return true;
}

export function etcdWatch(parts: EtcdParts, store: EtcdStore): ServiceImpl<typeof Watch> {
  const withFirstRevision = async function* (requests: AsyncIterable<WatchRequest>, context: HandlerContext) {
    for await (const request of requests) {
      const { case: kind, value } = request.requestUnion;
      if (kind === "createRequest" && parts.machine.revision === 0n) {
        await store.begin({ ...value, key: firstKeyOf(value) }, context);
      }
      yield request;
    }
  };
  return {
    watch: (requests, context) =>
      streamWithEtcdErrors(
        parts.calls.stream(context, (signal) => {
          const needsLeader = context.requestHeader.get("hasleader") === "true";
          return new WatchStream(parts, signal).respond(withFirstRevision(requests, context), needsLeader);
        }),
      ),
  };
}

type ResponseInit = MessageInitShape<typeof WatchResponseSchema>;

interface OpenWatch {
  readonly id: bigint;
  readonly request: WatchCreateRequest;
  readonly span: KeySpan;
  readonly responses: EventResponses;
  /** The first revision that the watch delivers. */
  readonly from: bigint;
  readonly controller: AbortController;
  /** The watch has delivered every event so far. */
  isIdle: boolean;
}

class WatchStream {
  /** Each item holds all fragments of a response: clients drop the response of another watch that comes between them. */
  readonly #outbox = new Outbox<readonly WatchResponse[]>();
  readonly #watches = new Map<bigint, OpenWatch>();
  #header: ResponseHeader | undefined;
  #nextId = 0n;
  #isProgressDue = false;
  #isProgressScheduled = false;
  #failure: unknown;
  #hasRequestEnded = false;
  #isOver = false;

  constructor(
    private readonly parts: EtcdParts,
    private readonly signal: AbortSignal,
  ) {}

  /** @param needsLeader whether the stream ends while the node has no leader */
  async *respond(requests: AsyncIterable<WatchRequest>, needsLeader: boolean): AsyncGenerator<WatchResponse> {
    if (needsLeader && this.#isLeaderless) throw noLeader();
    const stopChecks = needsLeader ? this.#checkForLeader() : undefined;
    const end = () => this.#outbox.end();
    this.signal.addEventListener("abort", end, { once: true });
    void this.#take(requests);
    try {
      for await (const responses of this.#outbox) yield* responses;
      if (this.#failure !== undefined) throw this.#failure;
    } finally {
      this.#isOver = true;
      stopChecks?.();
      this.signal.removeEventListener("abort", end);
      for (const { controller } of this.#watches.values()) controller.abort();
    }
  }

  /** A node that is not a member reports that instead. */
  get #isLeaderless(): boolean {
    const { leaderId, isMember } = this.parts.node;
    return isMember && leaderId === undefined;
  }

  #checkForLeader(): Cancel {
    let leaderless = 0;
    return this.parts.clock.every(this.parts.node.electionTimeoutMs, () => {
      leaderless = this.#isLeaderless ? leaderless + 1 : 0;
      if (leaderless === MAX_LEADERLESS_CHECKS) this.#fail(noLeader());
    });
  }

  /** Responses continue after the client has closed its side of the stream. */
  async #take(requests: AsyncIterable<WatchRequest>): Promise<void> {
    try {
      for await (const request of requests) {
        // Buffered requests remain readable after the client has disconnected.
        if (this.#isOver) return;
        const refusal = refusals.get(request);
        const { requestUnion } = request;
        if (refusal !== undefined) await this.#refuse(refusal);
        else if (requestUnion.case === "createRequest") await this.#create(requestUnion.value);
        else if (requestUnion.case === "cancelRequest") await this.#cancel(requestUnion.value.watchId);
        else if (requestUnion.case === "progressRequest") this.#progress();
      }
      this.#hasRequestEnded = true;
      this.#endIfIdle();
    } catch (error) {
      this.#fail(error);
    }
  }

  async #create(request: WatchCreateRequest): Promise<void> {
    const { machine, calls } = this.parts;
    const { history } = machine;
    // The client would resume on another node from the stale revision in the response.
    calls.requireMember();
    const span = etcdSpan(firstKeyOf(request), request.rangeEnd);
    const refusal = this.#refusalOf(request, span);
    if (refusal !== undefined) return this.#refuse(refusal);
    const id = request.watchId === 0n ? this.#unusedId() : request.watchId;
    const from = request.startRevision > 0n ? request.startRevision : history.head + 1n;
    const responses = new EventResponses(id, request, this.parts.maxValueBytes);
    const watch = { id, request, span, responses, from, controller: new AbortController(), isIdle: false };
    this.#watches.set(id, watch);
    const delayMs = from <= history.head ? CATCH_UP_DELAY_MS : 0;
    await this.#send(id, { created: true });
    void this.#follow(watch, delayMs);
  }

  #refusalOf({ watchId, startRevision }: WatchCreateRequest, { start, end }: KeySpan): string | undefined {
    if (startRevision < 0n) return COMPACTED;
    if (this.#watches.size >= MAX_WATCHES_PER_STREAM) {
      return `${MAX_WATCHES_PER_STREAM} watches are open on this stream: open another stream`;
    }
    if (end !== undefined && Buffer.compare(start, end) >= 0) return "mvcc: watcher range is empty";
    if (watchId === 0n || !this.#watches.has(watchId)) return undefined;
    return "mvcc: duplicate watch ID provided on the WatchStream";
  }

  #refuse(cancelReason: string): Promise<void> {
    return this.#send(NO_WATCH, { created: true, canceled: true, cancelReason });
  }

  /** Some clients never end a stream whose watch was refused or has ended, and begin another one. */
  #endIfIdle(): void {
    if (this.#hasRequestEnded && this.#watches.size === 0) this.#outbox.end();
  }

  /** Ids are not reused: a slow client could mistake the end of the earlier watch for that of the new one. */
  #unusedId(): bigint {
    while (this.#watches.has(this.#nextId)) this.#nextId += 1n;
    const id = this.#nextId;
    this.#nextId += 1n;
    return id;
  }

  async #cancel(id: bigint): Promise<void> {
    const watch = this.#watches.get(id);
    if (watch === undefined) return;
    watch.controller.abort();
    this.#watches.delete(id);
    await this.#send(id, { canceled: true });
    this.#sendProgress();
  }

  /** The response waits until every watch is idle. */
  #progress(): void {
    this.#isProgressDue = true;
    this.#sendProgress();
  }

  #sendProgress(): void {
    if (!this.#isProgressDue || this.#isProgressScheduled) return;
    this.#isProgressScheduled = true;
    // A watch that was woken in this turn of the event loop runs before the next turn.
    this.parts.clock.soon(() => {
      this.#isProgressScheduled = false;
      const watches = [...this.#watches.values()];
      if (!this.#isProgressDue || watches.some(({ isIdle }) => !isIdle)) return;
      this.#isProgressDue = false;
      // Clients resume every watch after this revision, so it must not move one back. As in etcd, the request is then dropped.
      const { head } = this.parts.machine.history;
      if (watches.some(({ from }) => from > head + 1n)) return;
      void this.#send(NO_WATCH, {});
    });
  }

  async #follow(watch: OpenWatch, delayMs: number): Promise<void> {
    const { machine, clock, watchProgressIntervalMs = DEFAULT_WATCH_PROGRESS_INTERVAL_MS } = this.parts;
    const { id, request } = watch;
    const { signal } = watch.controller;
    if (delayMs > 0) await delay(clock, delayMs, signal);
    // A long interval is divided into several marks, because isolation is checked at marks.
    const marksPerNotification = Math.ceil(watchProgressIntervalMs / ISOLATION_CHECK_MS);
    const options = this.#watchOptions(watch, watchProgressIntervalMs / marksPerNotification);
    let next = watch.from;
    while (!signal.aborted) {
      try {
        // The first mark only reports that the watch has started.
        let marks = -1;
        for await (const { revision, events } of watchChanges({ ...options, fromRevision: next })) {
          next = revision + 1n;
          // Nothing may follow the response to a cancellation.
          if (signal.aborted) return;
          marks = events.length > 0 ? 0 : marks + 1;
          if (events.length > 0)
            await this.#sendEvents(watch, isFullBatch(events) ? machine.history.head : revision, events);
          // A watch that begins in the future has made no progress yet.
          if (marks < marksPerNotification || revision > machine.history.head) continue;
          marks = 0;
          if (request.progressNotify) await this.#send(id, {}, revision);
        }
      } catch (error) {
        const reason = error instanceof ServiceError ? error.reason : undefined;
        // etcd keeps a slow watch until its revision is compacted.
        if (reason === "watcherTooSlow") continue;
        if (reason !== "compacted") return this.#fail(error);
        this.#watches.delete(id);
        const compactRevision = machine.history.floor + 1n;
        await this.#send(id, { canceled: true, compactRevision, cancelReason: COMPACTED });
        this.#sendProgress();
        return this.#endIfIdle();
      }
    }
  }

  #watchOptions(watch: OpenWatch, progressIntervalMs: number): Omit<WatchOptions, "fromRevision"> {
    const { machine, clock, calls, node } = this.parts;
    const isolation = detectIsolation(node);
    let checkedMs = clock.nowMs();
    return {
      history: machine.history,
      span: watch.span,
      previousValues: watch.request.prevKv,
      maxPreviousBytes: MAX_PREVIOUS_BYTES,
      // Without fragments, a large batch would exceed the 4 MiB that most gRPC clients accept.
      responseBytes: () =>
        Math.max(MIN_BATCH_BYTES, watch.request.fragment ? STREAM_BATCH_BYTES / this.#watches.size : 0),
      progressIntervalMs,
      clock,
      signal: watch.controller.signal,
      requireServing: () => calls.requireMember(),
      interruption: () => {
        // With frequent marks, an ordinary election would look like isolation.
        const intervalMs = Math.max(ISOLATION_CHECK_MS / 2, MAX_LEADERLESS_CHECKS * node.electionTimeoutMs);
        if (clock.nowMs() - checkedMs < intervalMs) return undefined;
        checkedMs = clock.nowMs();
        // etcd's clients give up on "no leader", but move to another node after other errors.
        return isolation() && new ServiceError("shuttingDown", "watch another node");
      },
      idle: (isIdle) => {
        watch.isIdle = isIdle;
        if (isIdle) this.#sendProgress();
      },
    };
  }

  async #sendEvents(
    { responses, controller }: OpenWatch,
    revision: bigint,
    changes: readonly WatchEvent[],
  ): Promise<void> {
    const { clock, node } = this.parts;
    // Watches that receive the same revision share its header.
    if (this.#header?.revision !== revision || this.#header.raftTerm !== node.term) {
      this.#header = etcdHeader(this.parts, revision);
    }
    const pause = (): Promise<void> => new Promise((resolve) => clock.soon(resolve));
    const building =
      responses.reuse(this.#header, changes) ??
      runInSlices(responses.build(this.#header, changes), { clock, pause });
    const built = building instanceof Promise ? await building : building;
    if (built.length > 0 && !controller.signal.aborted) await this.#outbox.push(built);
  }

  #send(id: bigint, response: ResponseInit, revision = this.parts.machine.history.head): Promise<void> {
    const header = etcdHeader(this.parts, revision);
    return this.#outbox.push([create(WatchResponseSchema, { ...response, watchId: id, header })]);
  }

  /** Ends the stream. The client resumes all of its watches on another node. */
  #fail(error: unknown): void {
    this.#failure ??= error;
    this.#outbox.end();
  }
}

/**
 * The header of a full batch names the current revision, as in etcd. Other responses name the last revision that was delivered:
 * they may be split where etcd's are not, and some clients resume after the revision in the header.
 */
function isFullBatch(events: readonly WatchEvent[]): boolean {
  if (events.length < BATCH_REVISIONS) return false;
  const [first = 0n, last = 0n] = [events[0], events.at(-1)].map((event) => event?.entry?.modRevision);
  return last - first + 1n >= BATCH_REVISIONS;
}

function noLeader(): RaftNodeError {
  return new RaftNodeError("noLeader", "this node knows no leader: watch another one");
}

function firstKeyOf({ key }: WatchCreateRequest): Uint8Array {
  return key.length === 0 ? FIRST_KEY : key;
}
