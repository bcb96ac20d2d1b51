// CRC-32 (IEEE 802.3): the checksum of every record and of every snapshot body.

import * as zlib from "node:zlib";
import { crc32ByTable } from "./crc32.js";

type Crc32 = (data: Uint8Array, previous?: number) => number;

// Node 20.15, 22.2 and later have `zlib.crc32`. Node 21 and early 22 releases satisfy `engines` but lack it.
const native: Crc32 | undefined = "crc32" in zlib ? zlib.crc32 : undefined;

/** Computes the CRC-32 of `data`, continuing from `previous`, the checksum of the preceding bytes. */
export const crc32: Crc32 = native === undefined ? crc32ByTable : crc32Natively;

/** Skips empty arrays: `zlib.crc32` resets the checksum for those without backing memory, which `TextEncoder` returns. */
function crc32Natively(data: Uint8Array, previous = 0): number {
  return data.length === 0 || native === undefined ? previous : native(data, previous);
}
