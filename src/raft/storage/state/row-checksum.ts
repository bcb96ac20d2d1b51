// Every row of a state machine's file has a CRC-32 of its key and body, so a row under the wrong key is detected too.

import { crc32 } from "../../../util/checksum.js";
import { crc32OfBinaryString } from "../../../util/crc32.js";
import { binaryString, bytesOf, type RowKey } from "../../../util/rows.js";
import { damagedRecord } from "../storage-fault.js";

export const CHECKSUM_BYTES = 4;

/** The store's format has the checksum before the body, and that of durable machines has it after. Both are big-endian. */
export type ChecksumPlace = "before" | "after";

export function rowChecksum(key: RowKey, body: Uint8Array): number {
  return crc32(body, typeof key === "string" ? crc32OfBinaryString(key) : crc32(key));
}

/** Returns the body of a row, as a view into `stored`. @throws StorageFault `checksum` */
export function verifiedBody(
  file: string,
  key: RowKey,
  stored: Uint8Array,
  place: ChecksumPlace,
): Uint8Array {
  const at = place === "before" ? 0 : stored.length - CHECKSUM_BYTES;
  const body = place === "before" ? stored.subarray(CHECKSUM_BYTES) : stored.subarray(0, at);
  let checksum = 0;
  for (let byte = 0; byte < CHECKSUM_BYTES; byte += 1) checksum = (checksum << 8) | (stored[at + byte] ?? 0);
  if (stored.length >= CHECKSUM_BYTES && checksum >>> 0 === rowChecksum(key, body)) return body;
  throw damagedRecord(file, JSON.stringify(bytesOf(binaryString(key)).toString()));
}
