// The transaction engine. Both APIs translate their requests into the form that is defined here. The engine first decides
// which branches are taken and whether all of them can be executed, and then executes them at one revision. Pure.

import { InvariantViolation } from "../../../core/errors.js";
import { NO_BYTES } from "../../../core/messages.js";
import type { KvRecord } from "../../../gen/records_pb.js";
import { keyLength } from "../kv-key.js";
import type { Work } from "../kv-work.js";
import type { LeaseProblem } from "../leases/kv-leases.js";
import { type RangeQuery, type RangeResult, readRange } from "../ranges/kv-range.js";
import type { KeyRecord } from "../tables/key-record.js";
import type { KvReader } from "../tables/kv-reader.js";
import { allHold, type ComparedStore, type Comparison } from "./kv-comparison.js";
import {
  type Deleted,
  type Deletion,
  DeletionBudget,
  deleteRange,
  isBounded,
  returnedBytes,
  visitDeletion,
} from "./kv-delete-range.js";
import type { KvView } from "./kv-view.js";

export interface Transaction {
  readonly compare: readonly Comparison[];
  readonly success: readonly Operation[];
  readonly failure: readonly Operation[];
}

export type Operation = Step | { readonly kind: "txn"; readonly txn: Transaction };

type Step =
  | { readonly kind: "get"; readonly key: string }
  | Range
  | Put
  | { readonly kind: "delete"; readonly key: string }
  | { readonly kind: "deleteRange"; readonly deletion: Deletion };

interface Range {
  readonly kind: "range";
  readonly query: RangeQuery;
  /** If absent, reads the current state. Only read-only transactions read earlier revisions, because nodes keep different ones. */
  readonly revision?: bigint | undefined;
}

interface Put {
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
  | { readonly kind: "put"; readonly put: Put; readonly previous: KvRecord | undefined }
  | { readonly kind: "delete"; readonly existed: boolean }
  | { readonly kind: "deleteRange"; readonly deleted: Deleted }
  | { readonly kind: "txn"; readonly txn: TransactionResult };

/** Why a transaction changed nothing. */
export type Refusal =
  | LeaseProblem
  | { readonly problem: "keyNotFound" | "tooManyDeletions" | "resultTooLarge" };

export interface ResultLimit {
  /** The size limit of a transaction's whole result. */
  readonly maxBytes: number;
  /** Whether exceeding the limit truncates ranges or rejects the transaction. */
  readonly beyond: "cut" | "refuse";
  /** Whether the previous records of puts and deletions count towards a refusal. */
  readonly countsPrevious?: boolean | undefined;
}

/** A transaction after its comparisons. */
interface Branch {
  readonly succeeded: boolean;
  readonly steps: readonly (Step | { readonly kind: "txn"; readonly branch: Branch })[];
}

export function* applyTransaction(
  view: KvView,
  txn: Transaction,
  limit: ResultLimit,
): Work<TransactionResult | Refusal> {
  const branch = yield* branchOf(view, txn);
  const steps = flatten(branch);
  const refusal = refusalOfPuts(view, steps) ?? (yield* refusalOfSizes(view, steps, limit));
  if (refusal !== undefined) return refusal;
  const maxBytes = limit.beyond === "cut" ? limit.maxBytes : Number.POSITIVE_INFINITY;
  return yield* new Execution(() => view.reader, maxBytes, view).run(branch);
}

/**
 * Executes a transaction without writes. Its ranges end early when the result reaches `maxBytes`.
 * @param readerAt returns the reader of a revision
 */
export function* readTransaction(
  store: ComparedStore,
  readerAt: (revision: bigint) => KvReader,
  txn: Transaction,
  maxBytes: number,
): Work<TransactionResult> {
  const readerOf = (revision?: bigint): KvReader =>
    revision === undefined ? store.reader : readerAt(revision);
  return yield* new Execution(readerOf, maxBytes, undefined).run(yield* branchOf(store, txn));
}

/** All comparisons, including nested ones, see the state before the transaction. */
function* branchOf(store: ComparedStore, { compare, success, failure }: Transaction): Work<Branch> {
  const succeeded = yield* allHold(store, compare);
  const steps: Branch["steps"][number][] = [];
  for (const operation of succeeded ? success : failure) {
    steps.push(
      operation.kind === "txn" ? { kind: "txn", branch: yield* branchOf(store, operation.txn) } : operation,
    );
  }
  return { succeeded, steps };
}

function flatten({ steps }: Branch, flat: Step[] = []): Step[] {
  for (const step of steps) {
    if (step.kind === "txn") flatten(step.branch, flat);
    else flat.push(step);
  }
  return flat;
}

function refusalOfPuts({ reader, leases, limits }: KvView, steps: readonly Step[]): Refusal | undefined {
  const leased: { readonly key: string; readonly leaseId: bigint }[] = [];
  for (const step of steps) {
    if (step.kind !== "put") continue;
    const { key, value, leaseId } = step;
    if ((value === undefined || leaseId === undefined) && reader.get(key) === undefined)
      return { problem: "keyNotFound" };
    if (leaseId !== undefined && leaseId !== 0n) leased.push({ key, leaseId });
  }
  return leased.length === 0 ? undefined : leases.problemOf(leased, limits);
}

/** Measures the state before the transaction. The transaction's own puts are bounded by the size of its request. */
function* refusalOfSizes(
  view: KvView,
  steps: readonly Step[],
  limit: ResultLimit,
): Work<Refusal | undefined> {
  const budget = new DeletionBudget(view.limits);
  let bytes = 0;
  const countPrevious = (record: KvRecord | undefined): void => {
    if (limit.countsPrevious === true) bytes += record?.value.length ?? 0;
  };
  const countDeleted = (entry: KeyRecord): void => {
    if (view.limits.countsKeys) countPrevious(entry.record);
    else bytes += returnedBytes(entry);
  };
  for (const step of steps) {
    if (step.kind === "deleteRange" && isBounded(view, step.deletion)) {
      const more = yield* visitDeletion(view, step.deletion, countDeleted, budget);
      if (more) return { problem: "tooManyDeletions" };
    }
    if (limit.beyond === "cut") continue;
    if (step.kind === "put" && step.returnsPrevious) countPrevious(view.reader.get(step.key));
    if (step.kind === "range") {
      const { entries } = yield* readRange(view.reader, {
        ...step.query,
        counts: false,
        maxBytes: limit.maxBytes + 1,
      });
      for (const { key, record } of entries)
        bytes += (step.query.entryBytes ?? 0) + keyLength(key) + record.value.length;
    }
    if (bytes > limit.maxBytes) return { problem: "resultTooLarge" };
  }
  return undefined;
}

class Execution {
  constructor(
    private readonly readerOf: (revision?: bigint) => KvReader,
    private bytesLeft: number,
    private readonly view: KvView | undefined,
  ) {}

  *run({ succeeded, steps }: Branch): Work<TransactionResult> {
    const results: OperationResult[] = [];
    for (const step of steps) {
      if (step.kind === "txn") results.push({ kind: "txn", txn: yield* this.run(step.branch) });
      else if (step.kind === "range") results.push(yield* this.#range(step));
      else if (step.kind === "deleteRange") results.push(yield* this.#deleteRange(step.deletion));
      else results.push(step.kind === "put" ? this.#put(step) : this.#single(step.kind, step.key));
    }
    return { succeeded, results };
  }

  *#range({ query, revision }: Range): Work<OperationResult> {
    const range = yield* readRange(this.readerOf(revision), {
      ...query,
      maxBytes: Math.max(this.bytesLeft, 0),
    });
    this.bytesLeft -= range.bytes;
    yield;
    return { kind: "range", query, range };
  }

  *#deleteRange(deletion: Deletion): Work<OperationResult> {
    const deleted = yield* deleteRange(this.#writable(), deletion);
    for (const { record } of deleted.previous) this.bytesLeft -= record.value.length;
    return { kind: "deleteRange", deleted };
  }

  #put(put: Put): OperationResult {
    const view = this.#writable();
    const previous = view.reader.get(put.key);
    const { value = previous?.value ?? NO_BYTES, leaseId = previous?.leaseId ?? 0n } = put;
    view.put(put.key, value, leaseId, previous);
    return { kind: "put", put, previous };
  }

  #single(kind: "get" | "delete", key: string): OperationResult {
    const record = this.readerOf().get(key);
    if (kind === "get") {
      this.bytesLeft -= record?.value.length ?? 0;
      return { kind, key, record };
    }
    if (record !== undefined) this.#writable().remove(key, record);
    return { kind, existed: record !== undefined };
  }

  #writable(): KvView {
    if (this.view === undefined)
      throw new InvariantViolation("a transaction that writes was executed as a read");
    return this.view;
  }
}
