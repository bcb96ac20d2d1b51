// Reads of etcd's API, as work on a consistent view of the store. The responses have no headers.

import { create, toBinary } from "@bufbuild/protobuf";
import { KeyValueSchema } from "../../gen/etcd/kv_pb.js";
import {
  type RangeRequest,
  type RangeResponse,
  RangeResponseSchema,
  type RequestOp,
  RequestOpSchema,
  type ResponseHeader,
  type TxnRequest,
  type TxnResponse,
} from "../../gen/etcd/rpc_pb.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { ByteChain } from "../../rpc/wire/byte-chain.js";
import { crc32 } from "../../util/checksum.js";
import { encodeMessage } from "../../util/protobuf/codec.js";
import type { Work } from "../../util/work.js";
import {
  ETCD_ENTRY_BYTES,
  etcdKeyValue,
  etcdRangeQuery,
  etcdRangeResponse,
} from "../kv/commands/kv-etcd-range.js";
import { etcdTransaction, etcdTxnResponse } from "../kv/commands/kv-etcd-txn.js";
import type { Operation, Transaction, TransactionResult } from "../kv/commands/kv-operations.js";
import { readTransaction } from "../kv/commands/kv-transaction.js";
import { encodeInPieces } from "../kv/commands/sliced-protobuf.js";
import { prefixSpan } from "../kv/kv-key-range.js";
import { MAX_VALUE_BYTES } from "../kv/kv-limits.js";
import type { KvReadView } from "../kv/kv-state.js";
import { type RangeQuery, type RangeResult, readRange } from "../kv/ranges/kv-range.js";
import type { ReadMeter } from "../kv/ranges/read-memory.js";
import type { KvReader } from "../kv/tables/kv-reader.js";
import { encodeRangeEntries } from "../kv/tables/kv-wire.js";
import { futureRevision } from "./etcd-errors.js";

const MIB = 1024 * 1024;
/** A range ends with the entry that reaches this size. */
const MAX_RANGE_BYTES = 64 * MIB;
/** The size limit of the encoded response. It leaves a margin for that last entry and for estimated sizes. */
export const MAX_RANGE_RESPONSE_BYTES = 2 * MAX_RANGE_BYTES + MAX_VALUE_BYTES;
/** These ranges must fit into a forwarded response, together with the result of the write. */
const MAX_EARLIER_RANGE_BYTES = 3 * MIB;

export interface Checksum {
  readonly hash: number;
  readonly revision: bigint;
}

/** @throws RaftNodeError `tooLarge`, or the errors of `readerAt` */
export function* readEtcdRange(
  view: KvReadView,
  request: RangeRequest,
  meter?: ReadMeter,
): Work<RangeResponse> {
  const query = { ...etcdRangeQuery(request, ETCD_ENTRY_BYTES), maxBytes: MAX_RANGE_BYTES, meter };
  const range = yield* readRange(readerAt(view, request.revision), query);
  requireUsable(query, range);
  return yield* etcdRangeResponse(range);
}

/**
 * Like `readEtcdRange`, for a caller that only needs the binary encoding. It encodes each chunk of records as it is read, which
 * takes a fraction of the time and memory of building messages.
 */
export function* encodeEtcdRange(
  view: KvReadView,
  request: RangeRequest,
  header: ResponseHeader,
  meter?: ReadMeter,
): Work<ByteChain> {
  const { span, limit, keysOnly, filter, sortBy, descending } = etcdRangeQuery(request, ETCD_ENTRY_BYTES);
  if (limit === 0 || filter !== undefined || sortBy !== undefined)
    return yield* encodeInPieces(RangeResponseSchema, {
      ...(yield* readEtcdRange(view, request, meter)),
      header,
    });
  const reader = readerAt(view, request.revision);
  const pieces = [encodeMessage(RangeResponseSchema, { header })];
  let entries = 0;
  let bytes = 0;
  let more = false;
  for (const chunk of reader.scanBinary(span, { reverse: descending, expected: limit + 1 })) {
    const first = entries;
    for (const { key, record } of chunk) {
      more = entries >= limit || bytes >= MAX_RANGE_BYTES;
      if (more) break;
      entries += 1;
      bytes += ETCD_ENTRY_BYTES + key.length + (keysOnly ? 0 : record.value.length);
    }
    const piece = encodeRangeEntries(chunk.slice(0, entries - first), keysOnly);
    meter?.add(piece.length);
    pieces.push(piece);
    if (more) break;
    yield;
  }
  if (more && !Number.isFinite(limit)) throw responseTooLarge();
  const count = BigInt(more ? yield* reader.count(span) : entries);
  pieces.push(encodeMessage(RangeResponseSchema, { more, count }));
  return new ByteChain(pieces);
}

/** Executes a read-only transaction. @throws the errors of `readEtcdRange` */
export function* readEtcdTxn(view: KvReadView, request: TxnRequest, meter?: ReadMeter): Work<TxnResponse> {
  const txn = metered(etcdTransaction(request, ETCD_ENTRY_BYTES), meter);
  const result = yield* readTransaction(view, (revision) => readerAt(view, revision), txn, MAX_RANGE_BYTES);
  requireAllUsable(result);
  return yield* etcdTxnResponse(result);
}

function metered(txn: Transaction, meter: ReadMeter | undefined): Transaction {
  const withMeter = (operation: Operation): Operation => {
    if (operation.kind === "txn") return { kind: "txn", txn: metered(operation.txn, meter) };
    return operation.kind === "range" ? { ...operation, query: { ...operation.query, meter } } : operation;
  };
  return { ...txn, success: txn.success.map(withMeter), failure: txn.failure.map(withMeter) };
}

/** The ranges of a writing transaction that name a revision. */
export interface EarlierRanges {
  /** The transaction with cheap placeholders instead of them. */
  readonly txn: TxnRequest;
  readonly responses: ReadonlyMap<RangeRequest, RangeResponse>;
}

/**
 * Reads a transaction's ranges at earlier revisions. Those revisions never change, but nodes keep different ones. So the leader
 * reads them before it proposes the transaction, whichever branches will be taken.
 * @throws the errors of `readEtcdRange`
 */
export function* readEarlierRanges(view: KvReadView, request: TxnRequest): Work<EarlierRanges> {
  const responses = new Map<RangeRequest, RangeResponse>();
  const earlier: RangeRequest[] = [];
  const txn = withPlaceholders(request, earlier);
  let bytesLeft = MAX_EARLIER_RANGE_BYTES;
  for (const one of earlier) {
    const query = { ...etcdRangeQuery(one, ETCD_ENTRY_BYTES), maxBytes: bytesLeft };
    const range = yield* readRange(readerAt(view, one.revision), query);
    bytesLeft -= range.bytes;
    if (bytesLeft < 0 || isCut(query, range)) {
      throw new RaftNodeError(
        "tooLarge",
        "a transaction that writes may read at most 3 MiB of earlier revisions: read them separately",
      );
    }
    responses.set(one, yield* etcdRangeResponse(range));
  }
  return { txn, responses };
}

/** Replaces the responses to the placeholders. */
export function withEarlierRanges(
  request: TxnRequest,
  response: TxnResponse,
  earlier: EarlierRanges["responses"],
): void {
  for (const [at, { request: operation }] of (response.succeeded
    ? request.success
    : request.failure
  ).entries()) {
    const result = response.responses[at]?.response;
    if (operation.case === "requestRange" && result?.case === "responseRange") {
      result.value = earlier.get(operation.value) ?? result.value;
    } else if (operation.case === "requestTxn" && result?.case === "responseTxn") {
      withEarlierRanges(operation.value, result.value, earlier);
    }
  }
}

/** @param earlier collects the ranges that are replaced */
function withPlaceholders(txn: TxnRequest, earlier: RangeRequest[]): TxnRequest {
  const replace = (operation: RequestOp): RequestOp => {
    const { request } = operation;
    if (request.case === "requestTxn") {
      return {
        ...operation,
        request: { case: "requestTxn", value: withPlaceholders(request.value, earlier) },
      };
    }
    if (request.case !== "requestRange" || request.value.revision <= 0n) return operation;
    earlier.push(request.value);
    return create(RequestOpSchema, {
      request: { case: "requestRange", value: { key: request.value.key, countOnly: true } },
    });
  };
  return { ...txn, success: txn.success.map(replace), failure: txn.failure.map(replace) };
}

/** Computes a checksum of all keys and records at a revision, which is the same on every node. @throws the errors of `readerAt` */
export function* readChecksum(view: KvReadView, revision: bigint): Work<Checksum> {
  let hash = 0;
  for (const chunk of readerAt(view, revision).scan(prefixSpan(""))) {
    for (const { key, record } of chunk)
      hash = crc32(toBinary(KeyValueSchema, etcdKeyValue(key, record)), hash);
    yield;
  }
  return { hash, revision: revision > 0n ? revision : view.revision };
}

/**
 * @param revision 0 or less means the current revision
 * @throws ServiceError `compacted`, or etcd's error for a future revision
 */
function readerAt(view: KvReadView, revision: bigint): KvReader {
  if (revision > view.revision) throw futureRevision();
  return revision > 0n ? view.at(revision) : view.reader;
}

function isCut({ limit }: RangeQuery, { entries, more }: RangeResult): boolean {
  return more && entries.length < limit;
}

/** A client that gave a limit expects `more`, and continues after the last entry. Any other would miss the rest. */
function requireUsable(query: RangeQuery, range: RangeResult): void {
  if (!isCut(query, range) || (Number.isFinite(query.limit) && range.entries.length > 0)) return;
  throw responseTooLarge();
}

function responseTooLarge(): RaftNodeError {
  return new RaftNodeError("tooLarge", "the response would exceed 64 MiB: read it in parts, with a limit");
}

function requireAllUsable({ results }: TransactionResult): void {
  for (const result of results) {
    if (result.kind === "range") requireUsable(result.query, result.range);
    else if (result.kind === "txn") requireAllUsable(result.txn);
  }
}
