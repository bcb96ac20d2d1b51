// A batch that flushes once is acknowledged before its meta page is on disk. Its inventory lets the next start find it without that
// page, and tell whether it is complete. The inventory follows the version in the format record.

import { fromBinary } from "@bufbuild/protobuf";
import {
  type BatchInventory,
  BatchInventorySchema,
  type LogDatabase,
} from "../../../../gen/records/raft_pb.js";
import { crc32 } from "../../../../util/checksum.js";
import { encodeMessage } from "../../../../util/protobuf/codec.js";
import type { Put } from "../write-set.js";
import { RECORD_KEYS } from "./keys.js";
import { sealRecord, unsealRecord } from "./record-codec.js";
import { encodeIndex } from "./record-values.js";
import { crc32OfRun } from "./run-codec.js";

const VERSION_BYTES = 8;

/** Names one batch among all that a file has ever had. */
export type BatchName = Pick<BatchInventory, "session" | "number">;

export function formatRecord(version: bigint): Buffer {
  return sealRecord(RECORD_KEYS.format, encodeIndex(version));
}

/** Returns the format record with the inventory for these puts. */
export function inventoryRecord(
  version: bigint,
  { session, number }: BatchName,
  puts: readonly Put[],
): Buffer {
  const spans: { database: LogDatabase; first: Buffer; last?: Buffer }[] = [];
  let previous: Put | undefined;
  for (const put of puts) {
    const span = spans.at(-1);
    const isNext =
      put.isAppended === true && previous?.isAppended === true && previous.database === put.database;
    if (span !== undefined && isNext) span.last = put.key;
    else spans.push({ database: put.database, first: put.key });
    previous = put;
  }
  const inventory = encodeMessage(BatchInventorySchema, {
    session,
    number,
    checksum: checksumOf(puts),
    spans,
  });
  return sealRecord(RECORD_KEYS.format, Buffer.concat([encodeIndex(version), inventory]));
}

/** Returns undefined if the format record is damaged, or has no inventory. */
export function readInventory(record: Buffer): BatchInventory | undefined {
  const payload = unsealRecord(RECORD_KEYS.format, record);
  if (payload === undefined || payload.length <= VERSION_BYTES) return undefined;
  try {
    return fromBinary(BatchInventorySchema, payload.subarray(VERSION_BYTES));
  } catch {
    // A command's data may look like a page with such a record.
    return undefined;
  }
}

/** The checksum covers the keys too, because a key and its value may lie in different sectors. */
export function checksumOf(puts: readonly Put[]): number {
  let checksum = 0;
  for (const { key, value, runSeed } of puts) {
    checksum = crc32(key, checksum);
    checksum = runSeed === undefined ? crc32(value, checksum) : crc32OfRun(value, runSeed, checksum);
  }
  return checksum;
}

export function isSameBatch(one: BatchName, other: BatchName): boolean {
  return one.number === other.number && Buffer.compare(one.session, other.session) === 0;
}
