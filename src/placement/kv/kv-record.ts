// Converts the store's records to the messages of its services.

import type { KvRecord } from "../../gen/records_pb.js";
import type { KeyValue } from "../../gen/service_pb.js";
import type { KeyRecord } from "./tables/key-record.js";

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
