// A fast 32-bit hash that detects accidental differences, with the finalizer of MurmurHash3. Members exchange sums of these
// hashes, so the function must never change. A call into native code would cost more than hashing a typical record.

const SEED = 0x811c9dc5;
const MULTIPLIER = 0x9e3779b1;
/** Shorter data is hashed byte by byte, because creating a view would take longer. */
const MIN_WORDWISE_BYTES = 64;

/** Returns a signed 32-bit integer. @param previous the hash of the data before `data` */
export function hash32(data: string | Uint8Array, previous: number = SEED): number {
  const start = add(previous, data.length);
  let hash = typeof data === "string" ? addText(start, data) : addBytes(start, data);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return hash ^ (hash >>> 16);
}

/** The step is reversible, so a difference in a single word always changes the result. */
function add(hash: number, word: number): number {
  const product = Math.imul(hash ^ word, MULTIPLIER);
  return product ^ (product >>> 15);
}

function addText(start: number, text: string): number {
  let hash = start;
  let at = 0;
  for (; at + 2 <= text.length; at += 2)
    hash = add(hash, text.charCodeAt(at) | (text.charCodeAt(at + 1) << 16));
  return at < text.length ? add(hash, text.charCodeAt(at)) : hash;
}

function addBytes(start: number, bytes: Uint8Array): number {
  const { length } = bytes;
  let hash = start;
  let at = 0;
  if (length >= MIN_WORDWISE_BYTES) {
    const words = new DataView(bytes.buffer, bytes.byteOffset, length);
    for (; at + 4 <= length; at += 4) hash = add(hash, words.getInt32(at, true));
  }
  for (; at < length; at += 1) hash = add(hash, bytes[at] ?? 0);
  return hash;
}
