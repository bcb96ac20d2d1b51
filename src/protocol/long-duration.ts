// KvService carries lease times in 32-bit fields, which hold 49 days. A longer time also goes into a 64-bit field beside it.

const MAX_UINT32 = 0xffff_ffff;

/** The value for the 32-bit field. A client that reads only this field underestimates the time, which is safe. */
export function shortMs(ms: number): number {
  return Math.min(ms, MAX_UINT32);
}

/** The value for the 64-bit field: 0 if the time fits into the 32-bit field. */
export function longMs(ms: number): bigint {
  return ms > MAX_UINT32 ? BigInt(ms) : 0n;
}

export function durationMs(short: number, long: bigint): number {
  return long > 0n ? Number(long) : short;
}
