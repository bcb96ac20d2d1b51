// etcd's Watch service: a client creates and cancels many watches on one stream. The stream builds one response at a time, when
// the client has taken the one before it.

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
import type { WatchResponse as Changes, WatchEvent } from "../../gen/raftnode/kv_pb.js";
import { maxOf } from "../../raft/core/types.js";
import { ServiceError } from "../../raft/routing/errors.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { type ResponseMemory, responseMemoryOf } from "../../rpc/memory/reservation.js";
import type { Cancel } from "../../util/clock.js";
import { Wakeup } from "../../util/wakeup.js";
import { runInTurns } from "../../util/work.js";
import { DEFAULT_WATCH_PROGRESS_INTERVAL_MS } from "../config.js";
import { etcdSpan } from "../kv/commands/kv-etcd-range.js";
import { withReservation } from "../kv/history/kv-watch.js";
import { WatchCursor, type WatchCursorOptions } from "../kv/history/watch-cursor.js";
import { WatchQueue } from "../kv/history/watch-queue.js";
import type { KeySpan } from "../kv/kv-key-range.js";
import { MemoryShortage } from "../kv/ranges/read-memory.js";
import { streamWithEtcdErrors } from "./etcd-errors.js";
import { type EtcdParts, etcdHeader } from "./etcd-parts.js";
import type { EtcdStore } from "./etcd-store.js";
import { EventResponses } from "./etcd-watch-events.js";

/** etcd has the same delay. Some clients start listening only after the response to the creation, and miss events that arrive with it. */
const CATCH_UP_DELAY_MS = 100;
const MAX_WATCHES_PER_STREAM = 10_000;
/** A stream that requires a leader ends after this many election timeouts without one, as in etcd. */
const MAX_LEADERLESS_CHECKS = 3;
/** Any other stream lasts at least this long without a leader. */
const MIN_LEADERLESS_MS = 10_000;
/** Clients treat a missing `prev_kv` as an error, so the limit is generous. */
const MAX_PREVIOUS_BYTES = 64 * 1024 * 1024;
/** The id in responses that concern the whole stream. */
const NO_WATCH = -1n;
/** etcd splits the events of a watch that catches up after this many revisions. */
const BATCH_REVISIONS = 1_000;
/** etcd does not limit the size of those batches. Here the watches of a stream share a limit, so that none delays the others for long. */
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
        parts.calls.follow(context, (signal) => {
          const needsLeader = context.requestHeader.get("hasleader") === "true";
          const stream = new WatchStream(parts, responseMemoryOf(context, "read"), signal);
          return stream.respond(withFirstRevision(requests, context), needsLeader);
        }),
      ),
  };
}

type ResponseInit = MessageInitShape<typeof WatchResponseSchema>;

interface OpenWatch {
  readonly id: bigint;
  readonly request: WatchCreateRequest;
  readonly cursor: WatchCursor;
  readonly responses: EventResponses;
  /** The first revision that the watch delivers. */
  readonly from: bigint;
}

const NO_RESPONSES: readonly WatchResponse[] = [];

class WatchStream {
  readonly #watches = new Map<bigint, OpenWatch>();
  readonly #queue: WatchQueue<OpenWatch>;
  /** The watches that wait for CATCH_UP_DELAY_MS. */
  readonly #delayed = new Map<OpenWatch, Cancel>();
  readonly #wakeup = new Wakeup();
  /** The response to the last request. The next request is read when it has been sent. */
  #reply: { readonly response: WatchResponse; readonly sent: () => void } | undefined;
  #header: ResponseHeader | undefined;
  #nextId = 0n;
  #isProgressDue = false;
  #stopChecks: Cancel | undefined;
  #failure: unknown;
  #hasRequestEnded = false;
  #isOver = false;

  constructor(
    private readonly parts: EtcdParts,
    private readonly memory: ResponseMemory,
    private readonly signal: AbortSignal,
  ) {
    this.#queue = new WatchQueue(parts.machine.history.scheduler, () => this.#wakeup.wake());
  }

  /** @param needsLeader whether the client has asked for the error "no leader" */
  async *respond(requests: AsyncIterable<WatchRequest>, needsLeader: boolean): AsyncGenerator<WatchResponse> {
    // A new stream is not refused at once: the watches of a leader that has died resume here during the election.
    this.#stopChecks = this.#checkForLeader(needsLeader);
    this.signal.addEventListener("abort", this.#end, { once: true });
    void this.#take(requests);
    try {
      // Some clients never end a stream whose watch was refused or has ended, and begin another one.
      while (
        this.#reply !== undefined ||
        !(this.#isOver || (this.#hasRequestEnded && this.#watches.size === 0))
      ) {
        const reply = this.#reply;
        if (reply !== undefined) {
          yield reply.response;
          this.#reply = undefined;
          reply.sent();
          continue;
        }
        const watch = this.#queue.take();
        const building = watch === undefined ? this.#progress() : this.#serve(watch);
        const responses = building instanceof Promise ? await building : building;
        // Fragments follow each other directly: clients drop the response of another watch that comes between them.
        for (const response of withReservation(responses, this.memory)) yield response;
        this.memory.release();
        if (watch === undefined && responses.length === 0) await this.#wakeup.wait();
      }
      if (this.#failure !== undefined) throw this.#failure;
    } finally {
      this.#end();
      this.#reply?.sent();
      this.signal.removeEventListener("abort", this.#end);
    }
  }

  #checkForLeader(needsLeader: boolean): Cancel {
    const { clock, node } = this.parts;
    const maxChecks = 1 + Math.max(MAX_LEADERLESS_CHECKS, MIN_LEADERLESS_MS / node.electionTimeoutMs);
    let leaderless = 0;
    return clock.every(node.electionTimeoutMs, () => {
      leaderless = node.leaderId === undefined ? leaderless + 1 : 0;
      if (needsLeader && node.isMember && leaderless >= MAX_LEADERLESS_CHECKS) this.#fail(noLeader());
      // etcd's clients give up on "no leader", but move to another node after other errors.
      else if (leaderless >= maxChecks) this.#fail(new ServiceError("shuttingDown", "watch another node"));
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
        else if (requestUnion.case === "progressRequest") this.#requestProgress();
      }
      this.#hasRequestEnded = true;
      this.#wakeup.wake();
    } catch (error) {
      this.#fail(error);
    }
  }

  async #create(request: WatchCreateRequest): Promise<void> {
    const { machine, calls, clock } = this.parts;
    const { history } = machine;
    // The client would resume on another node from the stale revision in the response.
    calls.requireMember();
    const span = etcdSpan(firstKeyOf(request), request.rangeEnd);
    const refusal = this.#refusalOf(request, span);
    if (refusal !== undefined) return this.#refuse(refusal);
    const id = request.watchId === 0n ? this.#unusedId() : request.watchId;
    const from = request.startRevision > 0n ? request.startRevision : history.head + 1n;
    const responses = new EventResponses(id, request, this.parts.maxValueBytes);
    const enqueue = (): void => {
      this.#delayed.delete(watch);
      this.#queue.add(watch);
      this.#wakeup.wake();
    };
    const cursor = new WatchCursor(this.#cursorOptions(request, span, from), enqueue);
    const watch: OpenWatch = { id, request, cursor, responses, from };
    this.#watches.set(id, watch);
    if (cursor.isReady) this.#delayed.set(watch, clock.after(CATCH_UP_DELAY_MS, enqueue));
    await this.#send(id, { created: true });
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
    this.#close(watch);
    await this.#send(id, { canceled: true });
  }

  #close(watch: OpenWatch): void {
    watch.cursor.close();
    this.#watches.delete(watch.id);
    this.#queue.delete(watch);
    this.#delayed.get(watch)?.();
    this.#delayed.delete(watch);
  }

  #requestProgress(): void {
    this.#isProgressDue = true;
    this.#wakeup.wake();
  }

  /** Responds to a progress request once every watch has delivered everything. */
  #progress(): readonly WatchResponse[] {
    if (!this.#isProgressDue || !this.#queue.isEmpty || this.#delayed.size > 0) return NO_RESPONSES;
    this.#isProgressDue = false;
    // Clients resume every watch after this revision, so it must not move one back. As in etcd, the request is then dropped.
    const { head } = this.parts.machine.history;
    const isAhead = [...this.#watches.values()].some(({ from }) => from > head + 1n);
    return isAhead ? NO_RESPONSES : [this.#response(NO_WATCH, {})];
  }

  /** Builds the next response of a watch, or its fragments. */
  #serve(watch: OpenWatch): readonly WatchResponse[] | Promise<readonly WatchResponse[]> {
    const { cursor } = watch;
    if (cursor.isClosed) return NO_RESPONSES;
    try {
      const step = cursor.step();
      // The stream has one reservation, so it stays with this watch until the response is complete.
      if (step instanceof MemoryShortage)
        return this.memory.reserve(step.bytes, this.signal).then(() => this.#serveWhenScheduled(watch));
      if (cursor.unfinished !== undefined) return this.#serveWhenScheduled(watch);
      if (cursor.isReady) this.#queue.add(watch);
      if (step === undefined) return NO_RESPONSES;
      return step.events.length === 0 ? this.#notification(watch, step.revision) : this.#events(watch, step);
    } catch (error) {
      if (!(error instanceof ServiceError && error.reason === "compacted")) throw error;
      this.#close(watch);
      const compactRevision = maxOf(this.parts.machine.history.floor, cursor.next) + 1n;
      return [this.#response(watch.id, { canceled: true, compactRevision, cancelReason: COMPACTED })];
    }
  }

  async #serveWhenScheduled(watch: OpenWatch): Promise<readonly WatchResponse[]> {
    await this.parts.machine.history.scheduler.next();
    return this.#serve(watch);
  }

  #notification(watch: OpenWatch, revision: bigint): readonly WatchResponse[] {
    // A watch that begins in the future has made no progress yet.
    if (revision > this.parts.machine.history.head) return NO_RESPONSES;
    return watch.request.progressNotify ? [this.#response(watch.id, {}, revision)] : NO_RESPONSES;
  }

  #events(watch: OpenWatch, changes: Changes): readonly WatchResponse[] | Promise<readonly WatchResponse[]> {
    const { clock, node, machine } = this.parts;
    const { events } = changes;
    const revision = isFullBatch(events) ? machine.history.head : changes.revision;
    // Watches that receive the same revision share its header.
    if (this.#header?.revision !== revision || this.#header.raftTerm !== node.term) {
      this.#header = etcdHeader(this.parts, revision);
    }
    const { responses } = watch;
    return responses.reuse(this.#header, events) ?? runInTurns(responses.build(this.#header, events), clock);
  }

  #cursorOptions(request: WatchCreateRequest, span: KeySpan, fromRevision: bigint): WatchCursorOptions {
    const { machine, clock, calls, watchProgressIntervalMs } = this.parts;
    return {
      history: machine.history,
      span,
      fromRevision,
      // etcd keeps a slow watch until its revision is compacted.
      endsWhenSlow: false,
      previousValues: request.prevKv,
      maxPreviousBytes: MAX_PREVIOUS_BYTES,
      // Without fragments, a large batch would exceed the 4 MiB that most gRPC clients accept.
      responseBytes: () =>
        Math.max(MIN_BATCH_BYTES, request.fragment ? STREAM_BATCH_BYTES / this.#watches.size : 0),
      memory: this.memory,
      progressIntervalMs: watchProgressIntervalMs ?? DEFAULT_WATCH_PROGRESS_INTERVAL_MS,
      clock,
      requireServing: () => calls.requireMember(),
    };
  }

  /** Resolves when the response has been sent, or the stream has ended. */
  #send(id: bigint, init: ResponseInit): Promise<void> {
    return new Promise((sent) => {
      this.#reply = { response: this.#response(id, init), sent };
      this.#wakeup.wake();
    });
  }

  #response(watchId: bigint, init: ResponseInit, revision = this.parts.machine.history.head): WatchResponse {
    return create(WatchResponseSchema, { ...init, watchId, header: etcdHeader(this.parts, revision) });
  }

  /** Ends the stream. The client resumes all of its watches on another node. */
  #fail(error: unknown): void {
    this.#failure ??= error;
    this.#end();
  }

  readonly #end = (): void => {
    this.#isOver = true;
    this.#stopChecks?.();
    for (const watch of this.#watches.values()) this.#close(watch);
    this.#wakeup.wake();
  };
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
