// CRC-32 (IEEE 802.3): the checksum of every record and of every snapshot body.

import * as zlib from "node:zlib";
import { crc32ByTable } from "../util/crc32.js";

type Crc32 = (data: Uint8Array, previous?: number) => number;

// Node 20.15, 22.2 and later have a native one; 21 and the first 22s satisfy `engines` without it.
const native: Crc32 | undefined = "crc32" in zlib ? zlib.crc32 : undefined;

/** Goes on from `previous`, the checksum of the bytes before `data`. */
export const crc32: Crc32 = native === undefined ? crc32ByTable : crc32Natively;

/** The native one begins anew at some empty arrays: those without memory, as `TextEncoder` makes them. */
function crc32Natively(data: Uint8Array, previous = 0): number {
  return data.length === 0 || native === undefined ? previous : native(data, previous);
}
