// Builds the store's records, and converts them to the messages of its services.

import type { KeyValue } from "../../gen/raftnode/kv_pb.js";
import type { KvRecord } from "../../gen/records/store_pb.js";

export interface KeyRecord {
  readonly key: string;
  /** The record is shared and must not be modified. */
  readonly record: KvRecord;
}

export function recordAfterPut(
  previous: KvRecord | undefined,
  value: Uint8Array,
  leaseId: bigint,
  modRevision: bigint,
): KvRecord {
  return {
    $typeName: "raftnode.records.v1.KvRecord",
    value,
    createRevision: previous?.createRevision ?? modRevision,
    modRevision,
    version: (previous?.version ?? 0n) + 1n,
    leaseId,
  };
}

export function keyValues(entries: readonly KeyRecord[]): KeyValue[] {
  return entries.map(({ key, record }) => keyValue(key, record));
}

export function keyValue(key: string, record: KvRecord): KeyValue {
  const { value, createRevision, modRevision, version, leaseId } = record;
  return {
    $typeName: "raftnode.v1.KeyValue",
    key,
    value,
    createRevision,
    modRevision,
    version,
    leaseId,
  };
}
