// The transaction engine of both APIs. It first decides which branches are taken and whether all of them can be executed, and
// then executes them at one revision. Pure.

import type { KvRecord } from "../../../gen/records/store_pb.js";
import { InvariantViolation } from "../../../raft/core/errors.js";
import type { Work } from "../../../util/work.js";
import { hasFeature } from "../kv-formats.js";
import { keyLength } from "../kv-key.js";
import type { KeyRecord } from "../kv-record.js";
import { readRange } from "../ranges/kv-range.js";
import type { KvReader } from "../tables/kv-reader.js";
import { allHold, type ComparedStore } from "./kv-comparison.js";
import {
  type Deletion,
  DeletionBudget,
  deleteRange,
  isBounded,
  returnedBytes,
  visitDeletion,
} from "./kv-delete-range.js";
import { refusalOfDryRun } from "./kv-dry-run.js";
import {
  type OperationResult,
  type Put,
  type Range,
  type Refusal,
  type ResultLimit,
  type Step,
  type Transaction,
  type TransactionResult,
  writtenBy,
} from "./kv-operations.js";
import { ReadBudget, ReadBudgetExceeded } from "./kv-read-budget.js";
import type { KvView } from "./kv-view.js";

/** Most transactions have one write, which is not worth a pause. After more, the store may have to flush what they replaced. */
const STEPS_WITHOUT_PAUSE = 2;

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
  const branch = yield* checkedBranch(view, txn, limit);
  if (!("steps" in branch)) return branch;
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

/** Only reads, so a refusal changes nothing. */
function* checkedBranch(view: KvView, txn: Transaction, limit: ResultLimit): Work<Branch | Refusal> {
  const budget = new ReadBudget(view.limits.maxReadBytes);
  try {
    const branch = yield* branchOf(view, txn, budget);
    const steps = flatten(branch);
    const refusal =
      (yield* refusalOfPuts(view, steps)) ??
      (hasFeature(view.commandFormat, "dryRuns")
        ? yield* refusalOfDryRun(view, steps, limit, budget)
        : yield* refusalOfEstimate(view, steps, limit));
    return refusal ?? branch;
  } catch (error) {
    if (error instanceof ReadBudgetExceeded) return { problem: "tooManyReads" };
    throw error;
  }
}

/** All comparisons, including nested ones, see the state before the transaction. */
function* branchOf(
  store: ComparedStore,
  { compare, success, failure }: Transaction,
  budget?: ReadBudget,
): Work<Branch> {
  const succeeded = yield* allHold(store, compare, budget);
  const steps: Branch["steps"][number][] = [];
  for (const operation of succeeded ? success : failure) {
    steps.push(
      operation.kind === "txn"
        ? { kind: "txn", branch: yield* branchOf(store, operation.txn, budget) }
        : operation,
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

function* refusalOfPuts(
  { reader, leases, limits }: KvView,
  steps: readonly Step[],
): Work<Refusal | undefined> {
  const leased: { readonly key: string; readonly leaseId: bigint }[] = [];
  for (const step of steps) {
    if (step.kind !== "put") continue;
    const { key, value, leaseId } = step;
    if (value === undefined || leaseId === undefined) {
      if (reader.get(key) === undefined) return { problem: "keyNotFound" };
      yield;
    }
    if (leaseId !== undefined && leaseId !== 0n) leased.push({ key, leaseId });
  }
  return leased.length === 0 ? undefined : leases.problemOf(leased, limits);
}

class Execution {
  #steps = 0;

  constructor(
    private readonly readerOf: (revision?: bigint) => KvReader,
    private bytesLeft: number,
    private readonly view: KvView | undefined,
  ) {}

  *run({ succeeded, steps }: Branch): Work<TransactionResult> {
    const results: OperationResult[] = [];
    for (const step of steps) {
      this.#steps += 1;
      if (this.#steps > STEPS_WITHOUT_PAUSE) yield;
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
    const { value, leaseId } = writtenBy(put, previous);
    view.put(put.key, value, leaseId, previous);
    const existed = previous !== undefined;
    return { kind: "put", key: put.key, existed, previous: put.returnsPrevious ? previous : undefined };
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

/**
 * Estimates the result of a transaction from the state before it, as command formats before 7 do. It misses what a transaction reads of
 * its own writes, but old entries must be applied with the same outcome. Pure.
 */
function* refusalOfEstimate(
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
