// The bytes with which the body of a snapshot begins if it has the receipts of idempotency keys.

export const RECEIPTS_MAGIC: Buffer = Buffer.concat([
  Buffer.from("RAFTKEY1"),
  Buffer.from("f7a1c98e5b03d64f", "hex"),
]);

export function startsWithReceipts(firstChunk: Uint8Array): boolean {
  return (
    firstChunk.length >= RECEIPTS_MAGIC.length &&
    RECEIPTS_MAGIC.equals(firstChunk.subarray(0, RECEIPTS_MAGIC.length))
  );
}
