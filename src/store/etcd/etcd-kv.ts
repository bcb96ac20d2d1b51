// etcd's KV service.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, type HandlerContext, type ServiceImpl } from "@connectrpc/connect";
import {
  type KV,
  type RangeRequest,
  RangeRequest_SortOrder,
  type RangeStreamResponse,
  RangeStreamResponseSchema,
} from "../../gen/etcd/rpc_pb.js";
import { responseMemoryOf } from "../../rpc/memory/reservation.js";
import { lazyContextOf } from "../../server/services/leader/lazy-call-context.js";
import { ETCD_ENTRY_BYTES, etcdKeyValue, etcdRangeQuery } from "../kv/commands/kv-etcd-range.js";
import type { KeySpan } from "../kv/kv-key-range.js";
import { readRange } from "../kv/ranges/kv-range.js";
import { readWithin } from "../kv/ranges/read-memory.js";
import { spanAfter } from "../kv/service/kv-page-token.js";
import { streamWithEtcdErrors, withEtcdErrors } from "./etcd-errors.js";
import type { EtcdParts } from "./etcd-parts.js";
import { type EtcdStore, isReadOnly } from "./etcd-store.js";

/** A chunk ends with the entry that reaches this size. */
const CHUNK_BYTES = 512 * 1024;

export function etcdKv(parts: EtcdParts, store: EtcdStore): ServiceImpl<typeof KV> {
  return {
    range: (request, context) =>
      withEtcdErrors(() =>
        store.range(
          request,
          context,
          responseMemoryOf(context, "read"),
          request.rangeEnd.length > 0 && usesBinaryCodec(context),
        ),
      ),
    rangeStream: (request, context) => streamWithEtcdErrors(rangeStream(parts, store, request, context)),
    txn: (request, context) =>
      withEtcdErrors(() =>
        store.txn(request, context, responseMemoryOf(context, isReadOnly(request) ? "read" : "write")),
      ),
    compact: (request, context) => withEtcdErrors(() => store.compact(request, context)),
    put: (request, context) =>
      withEtcdErrors(() => store.put(request, context, responseMemoryOf(context, "write"))),
    deleteRange: (request, context) =>
      withEtcdErrors(() => store.deleteRange(request, context, responseMemoryOf(context, "write"))),
  };
}

/** Whether the built-in server passes the response to its binary codec, without an interceptor that could read it. */
function usesBinaryCodec(context: HandlerContext): boolean {
  if (context.protocolName !== "grpc" || lazyContextOf(context) === undefined) return false;
  return /^application\/grpc(\+proto)?$/.test(context.requestHeader.get("content-type") ?? "");
}

interface Chunk {
  readonly response: RangeStreamResponse;
  /** Undefined after the last chunk. */
  readonly rest: { readonly span: KeySpan; readonly limit: number } | undefined;
}

/**
 * etcd's RangeStream: a range of any size in chunks, which are all read at one revision. Each chunk is read when the client is ready for
 * it. As in etcd, a compaction of the revision ends the stream.
 */
export async function* rangeStream(
  { machine, clock, calls }: EtcdParts,
  store: EtcdStore,
  request: RangeRequest,
  context: HandlerContext,
): AsyncGenerator<RangeStreamResponse> {
  const memory = responseMemoryOf(context, "read");
  // Counting validates the request, waits for its consistency level and determines the revision.
  const { header, count } = await store.range({ ...request, countOnly: true }, context, memory);
  const revision = request.revision > 0n ? request.revision : (header?.revision ?? 0n);
  const query = { ...etcdRangeQuery(request, ETCD_ENTRY_BYTES), maxBytes: CHUNK_BYTES, counts: false };
  if (query.sortBy !== undefined || request.sortOrder === RangeRequest_SortOrder.DESCEND) {
    throw new ConnectError("RangeStream does not support custom sort orders", Code.Unimplemented);
  }
  if (query.filter !== undefined) {
    throw new ConnectError("RangeStream does not support revision filters", Code.Unimplemented);
  }
  // The entries stay in this function, because a generator would keep them while it waits for the client or for memory.
  const readChunk = async (span: KeySpan, limit: number, signal: AbortSignal): Promise<Chunk> => {
    const { entries, more } = await readWithin(memory, { signal }, (meter) => {
      const work = machine.read((view) => readRange(view.at(revision), { ...query, span, limit, meter }));
      return meter.run(work, clock, { signal });
    });
    const kvs = entries.map(({ key, record }) => etcdKeyValue(key, record));
    const last = more && entries.length < limit ? entries.at(-1) : undefined;
    const rangeResponse = last === undefined ? { ...(header && { header }), kvs, more, count } : { kvs };
    const rest = last && { span: spanAfter(query.span, last.key), limit: limit - entries.length };
    return { response: create(RangeStreamResponseSchema, { rangeResponse }), rest };
  };
  yield* calls.stream(context, async function* (signal) {
    for (let { span, limit } = query; ;) {
      signal.throwIfAborted();
      const { response, rest } = await readChunk(span, limit, signal);
      yield response;
      if (rest === undefined) return;
      ({ span, limit } = rest);
      // A client that reads as fast as the node writes would otherwise keep the event loop busy.
      await new Promise<void>((resolve) => clock.soon(resolve));
    }
  });
}
