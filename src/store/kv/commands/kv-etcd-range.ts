// Translates ranges of etcd's v3 API, and their results back. Pure.

import type { KeyValue as EtcdKeyValue } from "../../../gen/etcd/kv_pb.js";
import {
  type RangeRequest,
  RangeRequest_SortOrder,
  RangeRequest_SortTarget,
  type RangeResponse,
} from "../../../gen/etcd/rpc_pb.js";
import type { KvRecord } from "../../../gen/records/store_pb.js";
import { mapInSlices, type Work } from "../../../util/work.js";
import { keyBytes, keyText } from "../kv-key.js";
import { intervalSpan, type KeySpan, singleSpan } from "../kv-key-range.js";
import type { KeyRecord } from "../kv-record.js";
import type { RangeQuery, RangeResult } from "../ranges/kv-range.js";

/** The estimated size of an encoded KeyValue, in addition to its key and value. */
export const ETCD_ENTRY_BYTES = 40;

/** See `RangeQuery.sortValueBytes`. */
const SORT_VALUE_BYTES = 64 * 1024 * 1024;

const SORTS: Readonly<Partial<Record<RangeRequest_SortTarget, RangeQuery["sortBy"]>>> = {
  [RangeRequest_SortTarget.VERSION]: (a, b) => Number(a.version - b.version),
  [RangeRequest_SortTarget.CREATE]: (a, b) => Number(a.createRevision - b.createRevision),
  [RangeRequest_SortTarget.MOD]: (a, b) => Number(a.modRevision - b.modRevision),
  [RangeRequest_SortTarget.VALUE]: (a, b) => Buffer.compare(a.value, b.value),
};

/** @param rangeEnd the exclusive end. Empty selects only `key`, and a zero byte selects all keys from `key` on. */
export function etcdSpan(key: Uint8Array, rangeEnd: Uint8Array): KeySpan {
  if (rangeEnd.length === 0) return singleSpan(keyText(key));
  const isOpen = rangeEnd.length === 1 && rangeEnd[0] === 0;
  return intervalSpan(Buffer.from(key), isOpen ? undefined : Buffer.from(rangeEnd));
}

export function etcdKeyValue(key: string, record: Omit<KvRecord, "$typeName">): EtcdKeyValue {
  const { value, createRevision, modRevision, version, leaseId } = record;
  // Uses a literal, because `create` costs as much as the rest of a read.
  return {
    $typeName: "mvccpb.KeyValue",
    key: keyBytes(key),
    value,
    createRevision,
    modRevision,
    version,
    lease: BigInt.asIntN(64, leaseId),
  };
}

export function etcdKeyValues(entries: readonly KeyRecord[]): Work<EtcdKeyValue[]> {
  return mapInSlices(entries, ({ key, record }) => etcdKeyValue(key, record));
}

/** Whether the request reads one key at the current revision, with no options that change the response. */
export function isPlainGet(request: RangeRequest): boolean {
  const { rangeEnd, revision, keysOnly, countOnly } = request;
  return rangeEnd.length === 0 && revision <= 0n && !keysOnly && !countOnly && !hasBounds(request);
}

/**
 * An unknown sort target means the key, and an unknown order is ascending, because old logs can hold both.
 * @param entryBytes see RangeQuery
 */
export function etcdRangeQuery(request: RangeRequest, entryBytes: number): RangeQuery {
  const { key, rangeEnd, limit, keysOnly, countOnly, sortTarget, sortOrder } = request;
  const unlessCounting = limit > 0n ? Number(limit) : Number.POSITIVE_INFINITY;
  return {
    span: etcdSpan(key, rangeEnd),
    limit: countOnly ? 0 : unlessCounting,
    maxBytes: Number.POSITIVE_INFINITY,
    entryBytes,
    keysOnly,
    counts: true,
    filter: hasBounds(request) ? (record) => isWithinBounds(request, record) : undefined,
    sortBy: SORTS[sortTarget],
    sortValueBytes: sortTarget === RangeRequest_SortTarget.VALUE ? SORT_VALUE_BYTES : undefined,
    descending: sortOrder === RangeRequest_SortOrder.DESCEND,
  };
}

/** Builds the response, without a header. */
export function* etcdRangeResponse({ entries, more, count }: RangeResult): Work<RangeResponse> {
  const kvs = yield* etcdKeyValues(entries);
  return { $typeName: "etcdserverpb.RangeResponse", kvs, more, count: BigInt(count) };
}

function hasBounds(request: RangeRequest): boolean {
  const { minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = request;
  return (
    minModRevision !== 0n || maxModRevision !== 0n || minCreateRevision !== 0n || maxCreateRevision !== 0n
  );
}

function isWithinBounds(request: RangeRequest, { modRevision, createRevision }: KvRecord): boolean {
  const { minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = request;
  return (
    modRevision >= minModRevision &&
    (maxModRevision === 0n || modRevision <= maxModRevision) &&
    createRevision >= minCreateRevision &&
    (maxCreateRevision === 0n || createRevision <= maxCreateRevision)
  );
}
