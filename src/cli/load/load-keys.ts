// Writes the keys for a load test in large transactions, and removes them afterwards.

import type { PlacementClient } from "../../store/client/client.js";
import type { TxnStep } from "../../store/client/kv.js";
import { loadKey } from "./operations.js";

const KEYS_PER_TXN = 100;
/** Keeps a transaction well below the size limit of a command. */
const BYTES_PER_TXN = 256 * 1024;
const MAX_CONCURRENT_TXNS = 8;

/**
 * Writes the keys. No write is in flight when the promise settles, even after a failure.
 * @throws PlacementError
 */
export async function writeLoadKeys(
  client: PlacementClient,
  prefix: string,
  keys: number,
  value: Uint8Array,
  signal: AbortSignal,
  onProgress: (done: number) => void,
): Promise<void> {
  const perTxn = Math.max(1, Math.min(KEYS_PER_TXN, Math.floor(BYTES_PER_TXN / Math.max(1, value.length))));
  let next = 0;
  let done = 0;
  const worker = async (): Promise<void> => {
    while (next < keys && !signal.aborted) {
      const from = next;
      next = Math.min(keys, from + perTxn);
      const count = next - from;
      const success = Array.from({ length: count }, (_, more): TxnStep => {
        return { kind: "set", key: loadKey(prefix, from + more), value };
      });
      await client.txn({ success });
      done += count;
      onProgress(done);
    }
  };
  const workers = Array.from({ length: MAX_CONCURRENT_TXNS }, worker);
  try {
    await Promise.all(workers);
  } finally {
    next = keys;
    await Promise.allSettled(workers);
  }
}

/**
 * Removes all keys with the prefix, stopping early if the signal is aborted.
 * @throws PlacementError
 */
export async function removeLoadKeys(
  client: PlacementClient,
  prefix: string,
  signal: AbortSignal,
  onProgress: (done: number) => void,
): Promise<void> {
  let done = 0;
  while (!signal.aborted) {
    const { entries } = await client.range(
      { prefix },
      { limit: KEYS_PER_TXN * MAX_CONCURRENT_TXNS, keysOnly: true },
    );
    if (entries.length === 0) return;
    const steps = entries.map(({ key }): TxnStep => ({ kind: "delete", key }));
    const txns = Array.from({ length: Math.ceil(steps.length / KEYS_PER_TXN) }, (_, nth) =>
      steps.slice(nth * KEYS_PER_TXN, (nth + 1) * KEYS_PER_TXN),
    );
    await Promise.all(txns.map((success) => client.txn({ success })));
    done += entries.length;
    onProgress(done);
  }
}
