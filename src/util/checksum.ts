// CRC-32 (IEEE 802.3): the checksum of every record and of every snapshot body.

import { crc32 as zlibCrc32 } from "node:zlib";

/** Computes the CRC-32 of `data`, continuing from `previous`, the checksum of the preceding bytes. */
export function crc32(data: Uint8Array, previous = 0): number {
  // zlib resets the checksum for an empty array without backing memory, which `TextEncoder` returns.
  return data.length === 0 ? previous : zlibCrc32(data, previous);
}

/** The polynomial of CRC-32. Here and below, the highest bit is the coefficient of x^0. */
const POLYNOMIAL = 0xedb8_8320;
const X_TO_THE_8 = 0x0080_0000;

/** Returns the CRC-32 that `length` bytes have after `previous`, given the one that they have after `seed`. It reads no data. */
export function reseedCrc32(checksum: number, length: number, seed: number, previous: number): number {
  // A CRC is linear, and each byte multiplies the difference between two seeds by x^8.
  let difference = seed ^ previous;
  for (let left = length, factor = X_TO_THE_8; left > 0; left >>>= 1, factor = multiply(factor, factor))
    if ((left & 1) === 1) difference = multiply(difference, factor);
  return (checksum ^ difference) >>> 0;
}

/** Multiplies two polynomials modulo `POLYNOMIAL`. */
function multiply(one: number, other: number): number {
  let product = 0;
  for (let bits = one | 0, term = other | 0; bits !== 0; bits <<= 1) {
    if (bits < 0) product ^= term;
    term = (term >>> 1) ^ (POLYNOMIAL & -(term & 1));
  }
  return product;
}
