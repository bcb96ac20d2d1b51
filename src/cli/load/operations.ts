// The operations of a load test. Each one uses a random key under the test's own prefix.

import { assertNever } from "../../raft/core/errors.js";
import type { PlacementClient } from "../../store/client/client.js";

export const OPERATION_KINDS = ["set", "get", "get-serializable", "txn", "range"] as const;
export type OperationKind = (typeof OPERATION_KINDS)[number];

export interface OperationTarget {
  readonly client: PlacementClient;
  /** The prefix of all keys. */
  readonly prefix: string;
  /** The number of distinct keys. */
  readonly keys: number;
  readonly value: Uint8Array;
  /** Returns a number in [0, 1). */
  readonly random: () => number;
}

/** The page size that `range` requests. */
export const RANGE_ENTRIES = 100;
const KEY_DIGITS = 9;

/** Returns the nth key. The number is padded so that keys sort numerically. */
export function loadKey(prefix: string, nth: number): string {
  return `${prefix}${String(nth).padStart(KEY_DIGITS, "0")}`;
}

/** @throws PlacementError */
export async function runOperation(kind: OperationKind, target: OperationTarget): Promise<void> {
  const { client, prefix, keys, value, random } = target;
  const key = loadKey(prefix, Math.floor(random() * keys));
  switch (kind) {
    case "set":
      await client.set(key, value);
      return;
    case "get":
      await client.get(key);
      return;
    case "get-serializable":
      await client.get(key, { consistency: "serializable" });
      return;
    case "txn":
      await client.txn({
        compare: [{ key, exists: true }],
        success: [
          { kind: "get", key },
          { kind: "set", key, value },
        ],
        failure: [{ kind: "set", key, value }],
      });
      return;
    case "range":
      await client.range({ start: key, end: `${prefix}~` }, { limit: RANGE_ENTRIES });
      return;
    default:
      assertNever(kind);
  }
}
