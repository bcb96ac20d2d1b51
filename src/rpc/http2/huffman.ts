// The Huffman code of header fields (RFC 7541, appendix B). It is canonical, so the lengths determine the codes.

/** The length of the code for each byte, followed by that of the end-of-string code. */
const CODE_BITS = `
13 23 28 28 28 28 28 28 28 24 30 28 28 30 28 28
28 28 28 28 28 28 30 28 28 28 28 28 28 28 28 28
6 10 10 12 13 6 8 11 10 10 8 11 8 6 6 6
5 5 5 6 6 6 6 6 6 6 7 8 15 6 12 10
13 6 7 7 7 7 7 7 7 7 7 7 7 7 7 7
7 7 7 7 7 7 7 7 8 7 8 13 19 13 14 6
15 5 6 5 6 5 6 6 6 5 7 7 6 6 6 5
6 7 6 5 5 6 7 7 7 7 7 15 11 14 13 28
20 22 20 20 22 22 22 23 22 23 23 23 23 23 24 23
24 24 22 23 24 23 23 23 23 21 22 23 22 23 23 24
22 21 20 22 22 23 23 21 23 22 22 24 21 22 23 23
21 21 22 21 23 22 23 23 20 22 22 22 23 22 22 23
26 26 20 19 22 23 22 25 26 26 26 27 27 26 24 25
19 21 26 27 27 26 27 24 21 21 26 26 28 27 27 27
20 24 20 21 22 21 21 23 22 22 25 25 24 24 26 23
26 27 26 26 27 27 27 27 27 28 27 27 27 27 27 26
30`
  .trim()
  .split(/\s+/)
  .map(Number);
const END = 256;
const MAX_BITS = 30;
const MIN_BITS = 5;

/** The bytes in the order of their codes. */
const SYMBOLS = CODE_BITS.map((_, symbol) => symbol).sort((a, b) => bitsOf(a) - bitsOf(b) || a - b);
/** These tables hold, by code length, the first longer code and the offset from a code to its index in `SYMBOLS`. */
const LIMITS = new Array<number>(MAX_BITS + 1).fill(0);
const OFFSETS = new Array<number>(MAX_BITS + 1).fill(0);

let code = 0;
let index = 0;
for (let bits = 1; bits <= MAX_BITS; bits += 1) {
  const count = CODE_BITS.filter((length) => length === bits).length;
  OFFSETS[bits] = index - code;
  code += count;
  index += count;
  LIMITS[bits] = code;
  code *= 2;
}

function bitsOf(symbol: number): number {
  return CODE_BITS[symbol] ?? 0;
}

/** Returns undefined for an invalid encoding. */
export function decodeHuffman(bytes: Uint8Array): string | undefined {
  let text = "";
  let value = 0;
  let bits = 0;
  for (const byte of bytes) {
    for (let bit = 7; bit >= 0; bit -= 1) {
      value = value * 2 + ((byte >> bit) & 1);
      bits += 1;
      if (bits < MIN_BITS || value >= (LIMITS[bits] ?? 0)) continue;
      const symbol = SYMBOLS[value + (OFFSETS[bits] ?? 0)];
      if (symbol === undefined || symbol === END) return undefined;
      text += String.fromCharCode(symbol);
      value = 0;
      bits = 0;
    }
  }
  // The padding must be a prefix of the end-of-string code: only ones, and fewer than eight.
  return bits < 8 && value === 2 ** bits - 1 ? text : undefined;
}
