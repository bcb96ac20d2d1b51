// The form of transactions and their results into which both APIs translate.

import type { KvRecord } from "../../../gen/records/store_pb.js";
import { NO_BYTES } from "../../../raft/core/messages.js";
import type { LeaseProblem } from "../metadata/kv-leases.js";
import type { RangeQuery, RangeResult } from "../ranges/kv-range.js";
import type { KeyComparison } from "./kv-comparison.js";
import type { Deleted, Deletion } from "./kv-delete-range.js";

export interface Transaction {
  readonly compare: readonly KeyComparison[];
  readonly success: readonly Operation[];
  readonly failure: readonly Operation[];
}

export type Operation = Step | { readonly kind: "txn"; readonly txn: Transaction };

export type Step =
  | { readonly kind: "get"; readonly key: string }
  | Range
  | Put
  | { readonly kind: "delete"; readonly key: string }
  | { readonly kind: "deleteRange"; readonly deletion: Deletion };

export interface Range {
  readonly kind: "range";
  readonly query: RangeQuery;
  /** If absent, reads the current state. Only read-only transactions read earlier revisions, because nodes keep different ones. */
  readonly revision?: bigint | undefined;
}

export interface Put {
  readonly kind: "put";
  readonly key: string;
  /** Undefined keeps the value of the key, which must exist. */
  readonly value: Uint8Array | undefined;
  /** Undefined keeps the lease of the key, which must exist. */
  readonly leaseId: bigint | undefined;
  readonly returnsPrevious: boolean;
}

export interface TransactionResult {
  readonly succeeded: boolean;
  readonly results: readonly OperationResult[];
}

export type OperationResult =
  | { readonly kind: "get"; readonly key: string; readonly record: KvRecord | undefined }
  | { readonly kind: "range"; readonly query: RangeQuery; readonly range: RangeResult }
  /** `previous` is set only if the put returns it. */
  | {
      readonly kind: "put";
      readonly key: string;
      readonly existed: boolean;
      readonly previous: KvRecord | undefined;
    }
  | { readonly kind: "delete"; readonly existed: boolean }
  | { readonly kind: "deleteRange"; readonly deleted: Deleted }
  | { readonly kind: "txn"; readonly txn: TransactionResult };

/** Why a transaction changed nothing. */
export type Refusal =
  LeaseProblem | { readonly problem: "keyNotFound" | "tooManyDeletions" | "resultTooLarge" | "tooManyReads" };

export interface ResultLimit {
  /** The size limit of a transaction's whole result. */
  readonly maxBytes: number;
  /** Whether exceeding the limit truncates ranges or rejects the transaction. */
  readonly beyond: "cut" | "refuse";
  /** Whether the previous records of puts and deletions count towards a refusal. */
  readonly countsPrevious?: boolean | undefined;
}

/** Returns the value and the lease that a put gives to its key. */
export function writtenBy(put: Put, previous: KvRecord | undefined): Pick<KvRecord, "value" | "leaseId"> {
  const { value = previous?.value ?? NO_BYTES, leaseId = previous?.leaseId ?? 0n } = put;
  return { value, leaseId };
}
