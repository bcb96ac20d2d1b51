// The bytes with which the body of a snapshot begins if it has the receipts of idempotency keys. This file also runs in the browser.

/** The random half keeps the data of a state machine from beginning like it by chance. */
export const RECEIPTS_MAGIC: Uint8Array = Uint8Array.of(
  ...new TextEncoder().encode("RAFTKEY1"),
  ...[0xf7, 0xa1, 0xc9, 0x8e, 0x5b, 0x03, 0xd6, 0x4f],
);

export function startsWithReceipts(firstChunk: Uint8Array): boolean {
  return RECEIPTS_MAGIC.every((byte, at) => firstChunk[at] === byte);
}
