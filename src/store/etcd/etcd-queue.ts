// Locks and elections, implemented as in etcd's client libraries: each client writes its own key under the name, and the oldest
// key is the holder. A lock taken by RPC therefore also excludes clients that take it by writing keys.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, createHandlerContext, type HandlerContext } from "@connectrpc/connect";
import { type LeaderResponse, LeaderResponseSchema } from "../../gen/etcd/election_pb.js";
import type { KeyValue } from "../../gen/etcd/kv_pb.js";
import {
  type Compare,
  Compare_CompareResult,
  Compare_CompareTarget,
  CompareSchema,
  DeleteRangeRequestSchema,
  PutRequestSchema,
  RangeRequest_SortOrder,
  RangeRequest_SortTarget,
  RangeRequestSchema,
  type RequestOp,
  RequestOpSchema,
  type ResponseHeader,
  type TxnRequest,
  TxnRequestSchema,
  type TxnResponse,
} from "../../gen/etcd/rpc_pb.js";
import { type WatchEvent, WatchEvent_Kind } from "../../gen/raftnode/kv_pb.js";
import { ServiceError } from "../../raft/routing/errors.js";
import { type ResponseMemory, responseMemoryOf } from "../../rpc/memory/reservation.js";
import { COMPARED } from "../kv/commands/kv-etcd-check.js";
import { etcdSpan } from "../kv/commands/kv-etcd-range.js";
import { detectIsolation, watchChanges } from "../kv/history/kv-watch.js";
import type { KeySpan } from "../kv/kv-key-range.js";
import type { EtcdParts } from "./etcd-parts.js";
import type { EtcdStore } from "./etcd-store.js";

const NO_BYTES = new Uint8Array();
const SLASH = Buffer.from("/");
const PROGRESS_INTERVAL_MS = 1_000;
const CLEAN_UP_TIMEOUT_MS = 5_000;

/** The key of a waiter or of the holder. */
export interface QueueEntry {
  readonly key: Uint8Array;
  /** The key's create revision, which identifies this entry. */
  readonly revision: bigint;
}

interface OwnQueueEntry extends QueueEntry {
  /** The revision at which this call wrote the key. A later call has a higher one. */
  readonly written: bigint;
}

interface Found {
  readonly kv: KeyValue | undefined;
  /** Holds the revision of the read. */
  readonly header: ResponseHeader | undefined;
}

export class EtcdQueue {
  constructor(
    private readonly parts: EtcdParts,
    private readonly store: EtcdStore,
  ) {}

  /**
   * Adds this lease's entry to the queue of `name`. An existing entry keeps its position and is written again.
   * @param value if undefined, a new entry has an empty value and an existing one keeps its value
   */
  async enter(
    name: Uint8Array,
    lease: bigint,
    value: Uint8Array | undefined,
    context: HandlerContext,
  ): Promise<OwnQueueEntry> {
    const key = Buffer.concat([name, SLASH, Buffer.from(BigInt.asUintN(64, lease).toString(16))]);
    const put = (ignoreValue: boolean): RequestOp["request"] => ({
      case: "requestPut",
      value: create(PutRequestSchema, { key, lease, ignoreValue, value: value ?? NO_BYTES }),
    });
    const get: RequestOp["request"] = { case: "requestRange", value: create(RangeRequestSchema, { key }) };
    const isNew = comparison(key, Compare_CompareTarget.CREATE, 0n);
    const again = [get, put(value === undefined)];
    const { header, responses } = await this.#txn([isNew], [put(false)], again, context);
    const found = responses[0]?.response;
    const known = found?.case === "responseRange" ? found.value.kvs[0] : undefined;
    const written = header?.revision ?? 0n;
    return { key, revision: known?.createRevision ?? written, written };
  }

  /** Runs `request` only if the key's create revision is still `revision`. */
  ifCreatedAt(
    revision: bigint,
    key: Uint8Array,
    request: RequestOp["request"],
    context: HandlerContext,
  ): Promise<TxnResponse> {
    return this.#txn([comparison(key, Compare_CompareTarget.CREATE, revision)], [request], [], context);
  }

  #txn(
    compare: Compare[],
    success: readonly RequestOp["request"][],
    failure: readonly RequestOp["request"][],
    context: HandlerContext,
  ): Promise<TxnResponse> {
    return this.store.txn(transaction(compare, success, failure), context);
  }

  /**
   * Resolves when every older key under the name is gone. Waits as long as the client does and this node is serving.
   * @throws ConnectError if this key is deleted first
   */
  async untilFirst(name: Uint8Array, place: OwnQueueEntry, context: HandlerContext): Promise<void> {
    const wait = async function* (this: EtcdQueue, signal: AbortSignal) {
      yield await this.#untilFirst(name, place, context, signal);
    };
    try {
      for await (const _ of this.parts.calls.stream(context, wait.bind(this))) return;
      // A stream ends without an error if its client has left.
      throw new ConnectError("the client cancelled the call", Code.Canceled);
    } catch (error) {
      await this.#leave(name, place, context);
      throw error;
    }
  }

  /**
   * Deletes the entry so that later waiters proceed at once. If that fails, they proceed when its lease expires. Other calls of
   * the same client may share the entry, so it stays if a later call wrote it, or if another call may already hold the lock.
   */
  #leave(name: Uint8Array, { key, revision, written }: OwnQueueEntry, given: HandlerContext): Promise<void> {
    const { GREATER } = Compare_CompareResult;
    const below = this.#below(name, RangeRequest_SortOrder.NONE);
    const isShared = comparison(key, Compare_CompareTarget.VERSION, 1n, GREATER);
    const isFirst = {
      ...comparison(below.key, Compare_CompareTarget.CREATE, revision - 1n, GREATER),
      rangeEnd: below.rangeEnd,
    };
    const remove = create(DeleteRangeRequestSchema, { key });
    const removeUnlessAcquired = transaction(
      [isShared, isFirst],
      [],
      [{ case: "requestDeleteRange", value: remove }],
    );
    const isLast = comparison(key, Compare_CompareTarget.MOD, written);
    return cleanUp(given, (context) =>
      this.#txn([isLast], [{ case: "requestTxn", value: removeUnlessAcquired }], [], context),
    );
  }

  async #untilFirst(
    name: Uint8Array,
    { key, revision }: QueueEntry,
    context: HandlerContext,
    signal: AbortSignal,
  ): Promise<void> {
    for (;;) {
      const { kv: before, header } = await this.#newest(name, revision - 1n, context);
      if (before === undefined) break;
      const isGone = ({ kind }: WatchEvent) => kind === WatchEvent_Kind.DELETE;
      // Do not watch from the key's own revision, which may already be compacted.
      const seen = header?.revision ?? 0n;
      await this.#changed(etcdSpan(before.key, NO_BYTES), seen + 1n, signal, isGone);
      signal.throwIfAborted();
    }
    const { kvs } = await this.store.range(create(RangeRequestSchema, { key }), context);
    if (kvs[0]?.createRevision === revision) return;
    throw new ConnectError("etcdserver: requested lease not found", Code.NotFound);
  }

  /** Returns the holder, which is the oldest key under the name. */
  async holder(name: Uint8Array, context: HandlerContext, memory: ResponseMemory): Promise<Found> {
    const range = this.#below(name, RangeRequest_SortOrder.ASCEND);
    const { kvs, header } = await this.store.range(create(RangeRequestSchema, range), context, memory);
    return { kv: kvs[0], header };
  }

  /** Streams the holder, now and whenever it or its value changes. Nothing is sent while there is no holder. */
  holders(name: Uint8Array, context: HandlerContext): AsyncIterable<LeaderResponse> {
    const memory = responseMemoryOf(context, "read");
    const follow = async function* (this: EtcdQueue, signal: AbortSignal) {
      let sentRevision = 0n;
      while (!signal.aborted) {
        const response = await this.holder(name, context, memory).then((found) =>
          create(LeaderResponseSchema, found),
        );
        const modRevision = response.kv?.modRevision ?? sentRevision;
        const seen = response.header?.revision ?? 0n;
        if (modRevision !== sentRevision) yield response;
        // The value may be large, and this generator would keep it while it waits.
        else response.kv = undefined;
        sentRevision = modRevision;
        memory.release();
        const { key, rangeEnd } = this.#below(name, RangeRequest_SortOrder.NONE);
        await this.#changed(etcdSpan(key, rangeEnd), seen + 1n, signal, () => true);
      }
    };
    return this.parts.calls.follow(context, follow.bind(this));
  }

  async #newest(name: Uint8Array, upTo: bigint, context: HandlerContext): Promise<Found> {
    // A maximum revision of 0 would mean no limit.
    if (upTo === 0n) return { kv: undefined, header: undefined };
    const range = { ...this.#below(name, RangeRequest_SortOrder.DESCEND), maxCreateRevision: upTo };
    const { kvs, header } = await this.store.range(create(RangeRequestSchema, range), context);
    return { kv: kvs[0], header };
  }

  #below(name: Uint8Array, sortOrder: RangeRequest_SortOrder) {
    const key = Buffer.concat([name, SLASH]);
    // "0" is the character after "/".
    const rangeEnd = Buffer.concat([name, Buffer.from("0")]);
    return { key, rangeEnd, sortTarget: RangeRequest_SortTarget.CREATE, sortOrder, limit: 1n };
  }

  /** Resolves at the first change that matches `concerns`, or if the revision was compacted. The caller must then read again. */
  async #changed(
    span: KeySpan,
    fromRevision: bigint,
    signal: AbortSignal,
    concerns: (event: WatchEvent) => boolean,
  ): Promise<void> {
    const { machine, clock, calls, node } = this.parts;
    const changes = watchChanges({
      history: machine.history,
      span,
      fromRevision,
      previousValues: false,
      progressIntervalMs: PROGRESS_INTERVAL_MS,
      clock,
      signal,
      requireServing: () => calls.requireMember(),
      interruption: detectIsolation(node),
    });
    try {
      for await (const { events } of changes) if (events.some(concerns)) return;
    } catch (error) {
      if (error instanceof ServiceError && error.reason === "compacted") return;
      throw error;
    }
  }
}

function comparison(
  key: Uint8Array,
  target: Exclude<Compare_CompareTarget, Compare_CompareTarget.VALUE>,
  value: bigint,
  result = Compare_CompareResult.EQUAL,
): Compare {
  return create(CompareSchema, { key, result, target, targetUnion: { case: COMPARED[target], value } });
}

function transaction(
  compare: Compare[],
  success: readonly RequestOp["request"][],
  failure: readonly RequestOp["request"][],
): TxnRequest {
  const operations = (requests: readonly RequestOp["request"][]) =>
    requests.map((request) => create(RequestOpSchema, { request }));
  return create(TxnRequestSchema, { compare, success: operations(success), failure: operations(failure) });
}

/** Runs cleanup in a new call with the client's identity, because its own call may have ended. Failures are ignored. */
export async function cleanUp(
  { service, method, protocolName, requestMethod, url, requestHeader, values }: HandlerContext,
  run: (context: HandlerContext) => Promise<unknown>,
): Promise<void> {
  const init = { service, method, protocolName, requestMethod, url, requestHeader, contextValues: values };
  const context = createHandlerContext({ ...init, timeoutMs: CLEAN_UP_TIMEOUT_MS });
  await run(context).catch(() => undefined);
  context.abort();
}
