// etcd's RangeStream: a range of any size in chunks, which are all read at one revision.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import {
  type RangeRequest,
  RangeRequest_SortOrder,
  type RangeStreamResponse,
  RangeStreamResponseSchema,
} from "../../gen/etcd/rpc_pb.js";
import { ETCD_ENTRY_BYTES, etcdKeyValue, etcdRangeQuery } from "../kv/commands/kv-etcd-range.js";
import { runInTurns } from "../kv/kv-work.js";
import { spanAfter } from "../kv/ranges/kv-page-token.js";
import { readRange } from "../kv/ranges/kv-range.js";
import type { EtcdParts } from "./etcd-parts.js";
import type { EtcdStore } from "./etcd-store.js";

/** A chunk ends with the entry that reaches this size. */
const CHUNK_BYTES = 512 * 1024;

/** Each chunk is read when the client is ready for it. As in etcd, a compaction of the revision ends the stream. */
export async function* rangeStream(
  { machine, clock, calls }: EtcdParts,
  store: EtcdStore,
  request: RangeRequest,
  context: HandlerContext,
): AsyncGenerator<RangeStreamResponse> {
  // Counting validates the request, waits for its consistency level and determines the revision.
  const { header, count } = await store.range({ ...request, countOnly: true }, context);
  const revision = request.revision > 0n ? request.revision : (header?.revision ?? 0n);
  const query = { ...etcdRangeQuery(request, ETCD_ENTRY_BYTES), maxBytes: CHUNK_BYTES, counts: false };
  if (query.sortBy !== undefined || request.sortOrder === RangeRequest_SortOrder.DESCEND) {
    throw new ConnectError("RangeStream does not support custom sort orders", Code.Unimplemented);
  }
  if (query.filter !== undefined) {
    throw new ConnectError("RangeStream does not support revision filters", Code.Unimplemented);
  }
  yield* calls.stream(context, async function* (signal) {
    for (let { span, limit } = query; ; ) {
      signal.throwIfAborted();
      const work = machine.read((view) => readRange(view.at(revision), { ...query, span, limit }));
      const { entries, more } = await runInTurns(work, clock, { signal });
      const kvs = entries.map(({ key, record }) => etcdKeyValue(key, record));
      const last = entries.at(-1);
      limit -= entries.length;
      if (!more || limit === 0 || last === undefined) {
        yield create(RangeStreamResponseSchema, {
          rangeResponse: { ...(header && { header }), kvs, more, count },
        });
        return;
      }
      yield create(RangeStreamResponseSchema, { rangeResponse: { kvs } });
      span = spanAfter(query.span, last.key);
      // A client that reads as fast as the node writes would otherwise keep the event loop busy.
      await new Promise<void>((resolve) => clock.soon(resolve));
    }
  });
}
