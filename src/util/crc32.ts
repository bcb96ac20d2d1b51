// CRC-32 (IEEE 802.3) in plain JavaScript: for browsers, and for short data, where a call into zlib costs more than the work.

/** Four tables of 256 entries, for a byte that 0 to 3 others follow ("slicing by 4"). */
const TABLES = Int32Array.from({ length: 4 * 256 }, (_, index) => {
  let value = index & 0xff;
  for (let bits = 8 * (1 + (index >> 8)); bits > 0; bits -= 1)
    value = value & 1 ? (value >>> 1) ^ 0xedb88320 : value >>> 1;
  return value;
});

function addByte(crc: number, byte: number): number {
  return (crc >>> 8) ^ (TABLES[(crc ^ byte) & 0xff] ?? 0);
}

function addFourBytes(crc: number, first: number, second: number, third: number, fourth: number): number {
  return (
    (TABLES[768 + ((crc ^ first) & 0xff)] ?? 0) ^
    (TABLES[512 + (((crc >>> 8) ^ second) & 0xff)] ?? 0) ^
    (TABLES[256 + (((crc >>> 16) ^ third) & 0xff)] ?? 0) ^
    (TABLES[((crc >>> 24) ^ fourth) & 0xff] ?? 0)
  );
}

/**
 * @param previous the checksum of the bytes before `data`
 * @param end the number of bytes of `data` that are covered
 */
export function crc32ByTable(data: Uint8Array, previous = 0, end: number = data.length): number {
  let crc = ~previous;
  let at = 0;
  for (; at + 4 <= end; at += 4)
    crc = addFourBytes(crc, data[at] ?? 0, data[at + 1] ?? 0, data[at + 2] ?? 0, data[at + 3] ?? 0);
  for (; at < end; at += 1) crc = addByte(crc, data[at] ?? 0);
  return ~crc >>> 0;
}

/** Computes the checksum of a string with one character for each byte. For short keys, that is faster than a call into zlib. */
export function crc32OfBinaryString(binary: string): number {
  let crc = ~0;
  for (let at = 0; at < binary.length; at += 1) crc = addByte(crc, binary.charCodeAt(at));
  return ~crc >>> 0;
}
