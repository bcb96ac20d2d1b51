// CRC-32 (IEEE 802.3) in plain JavaScript, for browsers and for versions of Node.js without `zlib.crc32`.

const TABLE = Uint32Array.from({ length: 256 }, (_, index) => {
  let value = index;
  for (let bit = 0; bit < 8; bit += 1) value = value & 1 ? (value >>> 1) ^ 0xedb88320 : value >>> 1;
  return value >>> 0;
});

/** @param previous the checksum of the bytes before `data` */
export function crc32ByTable(data: Uint8Array, previous = 0): number {
  let crc = ~previous;
  for (const byte of data) crc = (crc >>> 8) ^ (TABLE[(crc ^ byte) & 0xff] ?? 0);
  return ~crc >>> 0;
}

/** Computes the checksum of a string with one character for each byte. For short keys, that is faster than a call into zlib. */
export function crc32OfBinaryString(binary: string): number {
  let crc = ~0;
  for (let at = 0; at < binary.length; at += 1)
    crc = (crc >>> 8) ^ (TABLE[(crc ^ binary.charCodeAt(at)) & 0xff] ?? 0);
  return ~crc >>> 0;
}
