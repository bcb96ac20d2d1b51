// How clients and nodes name a lease, and what else both must know to renew and end one.

import { invalid } from "../../../raft/runtime/errors.js";
import { abridged, shown } from "../../../util/shown.js";

/** The name of the entry that ends a lease. */
export const LEASE_COMMAND = "(lease)";
/** The maximum number of renewals in one request. */
export const MAX_BATCH_LEASES = 256;
export const EPOCH_RULE = "a bigint or a safe integer from 0 to 2^64 - 1";

const KEY_PART_TYPES: readonly string[] = ["string", "number", "bigint"];
const MAX_SHOWN_LENGTH = 100;

/** One lease of a table. */
export interface LeaseId {
  readonly key: unknown;
  readonly epoch: bigint;
}

/** Returns undefined if the value is no valid epoch. */
export function toEpoch(value: unknown): bigint | undefined {
  const epoch = typeof value === "number" && Number.isSafeInteger(value) ? BigInt(value) : value;
  return typeof epoch === "bigint" && epoch === BigInt.asUintN(64, epoch) ? epoch : undefined;
}

/** Copies the key, because its owner may change a tuple. @throws RaftNodeError `invalidArgument` */
export function leaseId(key: unknown, givenEpoch: unknown): LeaseId {
  const parts: unknown[] = Array.isArray(key) ? [...key] : [key];
  if (!parts.every((part) => KEY_PART_TYPES.includes(typeof part)))
    throw invalid(
      "the key of a lease must be that of its row: a string, a number, a bigint, or an array of those",
    );
  const epoch = toEpoch(givenEpoch);
  if (epoch === undefined) throw invalid(`the epoch of a lease must be that of its row: ${EPOCH_RULE}`);
  return { key: Array.isArray(key) ? parts : key, epoch };
}

export function describeLease(table: string, { key, epoch }: LeaseId): string {
  return `the lease ${abridged(shown(key), MAX_SHOWN_LENGTH)} of ${table} with epoch ${epoch}`;
}
