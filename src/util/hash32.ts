// A fast 32-bit hash that detects accidental differences: FNV-1a, with the finalizer of MurmurHash3. Members exchange sums of these
// hashes, so the function must never change. A call into native code would cost more than hashing a typical record.

const FNV_OFFSET = 0x811c9dc5;
const FNV_PRIME = 0x01000193;

/** Returns a signed 32-bit integer. @param previous the hash of the data before `data` */
export function hash32(data: string | Uint8Array, previous: number = FNV_OFFSET): number {
  let hash = typeof data === "string" ? addText(previous | 0, data) : addBytes(previous | 0, data);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return hash ^ (hash >>> 16);
}

function addText(start: number, text: string): number {
  let hash = start;
  for (let at = 0; at < text.length; at += 1) hash = Math.imul(hash ^ text.charCodeAt(at), FNV_PRIME);
  return hash;
}

function addBytes(start: number, bytes: Uint8Array): number {
  let hash = start;
  for (let at = 0; at < bytes.length; at += 1) hash = Math.imul(hash ^ (bytes[at] ?? 0), FNV_PRIME);
  return hash;
}
