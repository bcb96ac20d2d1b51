// Every row of a state machine's file has a CRC-32 of its key and body, so a row under the wrong key is detected too.

import { crc32 } from "../../../util/checksum.js";
import { crc32ByTable, crc32OfBinaryString } from "../../../util/crc32.js";
import { binaryString, bytesOf, type RowKey } from "../../../util/rows.js";
import { damagedRecord } from "../storage-fault.js";

export const CHECKSUM_BYTES = 4;

/** Up to this size, a call into zlib costs more than it saves. */
const MAX_SHORT_BYTES = 192;

/** @param bodyBytes the body is this many bytes at the start of `bytes` */
export function rowChecksum(key: RowKey, bytes: Uint8Array, bodyBytes: number = bytes.length): number {
  const ofKey = typeof key === "string" ? crc32OfBinaryString(key) : crc32(key);
  if (bodyBytes <= MAX_SHORT_BYTES) return crc32ByTable(bytes, ofKey, bodyBytes);
  return crc32(bodyBytes === bytes.length ? bytes : bytes.subarray(0, bodyBytes), ofKey);
}

/** Verifies a row of the store, which begins with its checksum. Returns a view of its body. @throws StorageFault `checksum` */
export function verifiedBody(file: string, key: RowKey, stored: Uint8Array): Uint8Array {
  const body = stored.subarray(CHECKSUM_BYTES);
  if (stored.length >= CHECKSUM_BYTES && checksumAt(stored, 0) === rowChecksum(key, body)) return body;
  throw damagedRow(file, key);
}

/** Verifies a row of a typed machine, which ends with its checksum. Returns the length of its body. @throws StorageFault `checksum` */
export function verifiedLength(file: string, key: RowKey, stored: Uint8Array): number {
  const length = stored.length - CHECKSUM_BYTES;
  if (length >= 0 && checksumAt(stored, length) === rowChecksum(key, stored, length)) return length;
  throw damagedRow(file, key);
}

function checksumAt(stored: Uint8Array, at: number): number {
  let checksum = 0;
  for (let byte = 0; byte < CHECKSUM_BYTES; byte += 1) checksum = (checksum << 8) | (stored[at + byte] ?? 0);
  return checksum >>> 0;
}

function damagedRow(file: string, key: RowKey): Error {
  return damagedRecord(file, JSON.stringify(bytesOf(binaryString(key)).toString()));
}
