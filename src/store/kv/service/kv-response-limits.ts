// Keeps responses below 4 MiB, the default limit of gRPC clients. Pages end earlier, a watch's revision is split into several
// responses, and a transaction that would read more is refused before it is applied.

import { create } from "@bufbuild/protobuf";
import {
  type KeyValue,
  type TxnOperation,
  type TxnRequest,
  type TxnResponse,
  type WatchEvent,
  WatchEventSchema,
  type WatchResponse,
  WatchResponseSchema,
} from "../../../gen/raftnode/kv_pb.js";
import { ServiceError } from "../../../raft/routing/errors.js";
import type { Work } from "../../../util/work.js";
import { type ComparedStore, holds } from "../commands/kv-comparison.js";
import { ENTRY_BYTES, returnedBytes } from "../commands/kv-delete-range.js";
import { comparisonOf } from "../commands/kv-service-txn.js";
import { keySpan } from "../kv-key-range.js";
import { readRange } from "../ranges/kv-range.js";

/** Leaves a margin below 4 MiB for the rest of the message, and for the overhead of compressing incompressible data. */
export const MAX_RESPONSE_BYTES = 4 * 1024 * 1024 - 16 * 1024;

/** Returns as many leading entries as fit, and at least one. */
export function limitEntries<T extends KeyValue>(
  entries: readonly T[],
  maxBytes = MAX_RESPONSE_BYTES,
): readonly T[] {
  let bytes = 0;
  const end = entries.findIndex((entry, at) => {
    bytes += entryBytes(entry);
    return at > 0 && bytes > maxBytes;
  });
  return end === -1 ? entries : entries.slice(0, end);
}

/** Splits the events into as many responses as needed. */
export function* splitResponse(response: WatchResponse): Generator<WatchResponse> {
  const { revision } = response;
  const events = response.events.map(limitEvent);
  let from = 0;
  let bytes = 0;
  for (const [at, event] of events.entries()) {
    const size = eventBytes(event);
    bytes += size;
    if (at === from || bytes <= MAX_RESPONSE_BYTES) continue;
    const next = revisionOf(event);
    const partial = revisionOf(events[at - 1]) === next;
    yield create(WatchResponseSchema, { revision: next - 1n, events: events.slice(from, at), partial });
    from = at;
    bytes = size;
  }
  yield create(WatchResponseSchema, { revision, events: from === 0 ? events : events.slice(from) });
}

/** Omits the previous value if both values do not fit, which can happen when the value limit was raised. */
function limitEvent(event: WatchEvent): WatchEvent {
  const { kind, entry, previous } = event;
  if (previous === undefined || eventBytes(event) <= MAX_RESPONSE_BYTES) return event;
  return create(WatchEventSchema, { kind, entry, previousOmitted: true });
}

/**
 * Returns an error message if the response would be too large in the current state, or else undefined. Ranges are not counted,
 * because they are truncated instead.
 */
export function* txnResponseProblem(store: ComparedStore, txn: TxnRequest): Work<string | undefined> {
  const succeeded = txn.compare.every((compare) =>
    holds(comparisonOf(compare), store.reader.get(compare.key), store.restoredRevisions),
  );
  const operations = succeeded ? txn.success : txn.failure;
  const written = new Map<string, number>();
  let bytes = 0;
  let reads = 0;
  for (const { operation } of operations) {
    if (returnsValues(operation)) reads += 1;
    if (operation.case === "set") written.set(operation.value.key, operation.value.value.length);
    else if (operation.case === "delete") written.set(operation.value.key, 0);
    else if (operation.case === "get") {
      const { key } = operation.value;
      const valueBytes = written.get(key) ?? store.reader.get(key)?.value.length ?? 0;
      bytes += ENTRY_BYTES + Buffer.byteLength(key, "utf8") + valueBytes;
    } else if (operation.case === "deleteRange" && operation.value.previousEntries) {
      const span = keySpan(operation.value.range);
      const maxBytes = MAX_RESPONSE_BYTES - bytes;
      const query = {
        span,
        limit: Number.POSITIVE_INFINITY,
        maxBytes,
        entryBytes: ENTRY_BYTES,
        keysOnly: false,
      };
      for (const entry of (yield* readRange(store.reader, query)).entries) bytes += returnedBytes(entry);
    }
  }
  // A single value is always returned, as by Get, even if the value limit was raised.
  if (bytes <= MAX_RESPONSE_BYTES || reads === 1) return undefined;
  return (
    `the response would have ${bytes.toLocaleString("en")} bytes, at most ${MAX_RESPONSE_BYTES.toLocaleString("en")} ` +
    "are allowed: read less in one transaction"
  );
}

/**
 * Truncates the response's ranges so that it fits.
 * @throws ServiceError `answerLost` or `txnAnswerLost` if the other results have outgrown the limit since `txnResponseProblem`
 *   checked
 */
export function limitTxnResponse(txn: TxnResponse): TxnResponse {
  let bytes = 0;
  let entries = 0;
  for (const { result } of txn.results) {
    bytes += ENTRY_BYTES;
    if (result.case === "get") {
      entries += 1;
      bytes += entryBytes(result.value.entry);
    }
    if (result.case === "deleteRange") {
      entries += result.value.entries.length;
      bytes += totalBytes(result.value.entries);
    }
  }
  for (const { result } of txn.results) {
    if (result.case !== "range") continue;
    const { value } = result;
    const left = MAX_RESPONSE_BYTES - bytes;
    const isFull = entries > 0 && entryBytes(value.entries[0]) > left;
    const kept = isFull ? [] : limitEntries(value.entries, left);
    if (kept.length < value.entries.length) value.more = true;
    value.entries = [...kept];
    entries += kept.length;
    bytes += totalBytes(kept);
  }
  if (bytes <= MAX_RESPONSE_BYTES || entries === 1) return txn;
  const problem = "its reads exceed the maximum response size: read them in parts";
  if (txn.succeeded) throw new ServiceError("answerLost", `this transaction was applied; ${problem}`);
  throw new ServiceError("txnAnswerLost", `the comparisons of this transaction did not hold; ${problem}`);
}

/** Whether the transaction needs the check of `txnResponseProblem`. */
export function mayReturnValues({ success, failure }: TxnRequest): boolean {
  return [...success, ...failure].some(({ operation }) => returnsValues(operation));
}

function returnsValues(operation: TxnOperation["operation"]): boolean {
  return operation.case === "get" || (operation.case === "deleteRange" && operation.value.previousEntries);
}

function entryBytes(entry: KeyValue | undefined): number {
  return entry === undefined ? 0 : ENTRY_BYTES + Buffer.byteLength(entry.key, "utf8") + entry.value.length;
}

function eventBytes({ entry, previous }: WatchEvent): number {
  return entryBytes(entry) + entryBytes(previous);
}

function totalBytes(entries: readonly KeyValue[]): number {
  return entries.reduce((sum, entry) => sum + entryBytes(entry), 0);
}

function revisionOf(event: WatchEvent | undefined): bigint {
  return event?.entry?.modRevision ?? 0n;
}
