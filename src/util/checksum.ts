// CRC-32 (IEEE 802.3): the checksum of every record and of every snapshot body.

import { crc32 as zlibCrc32 } from "node:zlib";

/** Computes the CRC-32 of `data`, continuing from `previous`, the checksum of the preceding bytes. */
export function crc32(data: Uint8Array, previous = 0): number {
  // zlib resets the checksum for an empty array without backing memory, which `TextEncoder` returns.
  return data.length === 0 ? previous : zlibCrc32(data, previous);
}
