// Validates transactions of etcd's v3 API, independently of the store's contents. Every node must reach the same result. etcd's
// clients compare the messages that begin with `etcdserver:`.

import {
  type Compare,
  Compare_CompareResult,
  Compare_CompareTarget,
  type RangeRequest,
  RangeRequest_SortOrder,
  RangeRequest_SortTarget,
  type RequestOp,
  type TxnRequest,
} from "../../../gen/etcd/rpc_pb.js";
import { binaryString } from "../../../util/rows.js";
import { LIMITS } from "../kv-formats.js";
import {
  type CommandLimits,
  keyLengthProblem,
  leasedValueProblem,
  MAX_TXN_OPERATIONS,
} from "../kv-limits.js";
import { KeyIntervals } from "./key-intervals.js";
import { etcdSpan } from "./kv-etcd-range.js";

const KEY_NOT_PROVIDED = "etcdserver: key is not provided";
export const KEY_NOT_FOUND = "etcdserver: key not found";
const VALUE_PROVIDED = "etcdserver: value is provided";
const LEASE_PROVIDED = "etcdserver: lease is provided";
const TOO_MANY_OPERATIONS = "etcdserver: too many operations in txn request";
const DUPLICATE_KEY = "etcdserver: duplicate key given in txn request";
const INVALID_SORT_OPTION = "etcdserver: invalid sort option";

const MAX_TXN_NESTING = 47;

/** The case of `Compare.target_union` for each target. */
export const COMPARED = {
  [Compare_CompareTarget.VERSION]: "version",
  [Compare_CompareTarget.CREATE]: "createRevision",
  [Compare_CompareTarget.MOD]: "modRevision",
  [Compare_CompareTarget.VALUE]: "value",
  [Compare_CompareTarget.LEASE]: "lease",
} as const;

/**
 * Validates a range request. Ranges in a transaction are only checked before it is proposed, because old logs can hold invalid
 * sort options, which must still apply.
 */
export function etcdRangeProblem({ key, sortOrder, sortTarget }: RangeRequest): string | undefined {
  if (key.length === 0) return KEY_NOT_PROVIDED;
  const isKnown =
    RangeRequest_SortOrder[sortOrder] !== undefined && RangeRequest_SortTarget[sortTarget] !== undefined;
  return isKnown ? undefined : INVALID_SORT_OPTION;
}

/** Checked before a transaction is proposed: its result must stay within the 100 levels that protobuf decoders accept. */
export function etcdNestingProblem(txn: TxnRequest): string | undefined {
  const depth = nestingOf(txn);
  if (depth <= MAX_TXN_NESTING) return undefined;
  return `transactions are nested ${depth} deep, and the limit is ${MAX_TXN_NESTING}`;
}

function nestingOf({ success, failure }: TxnRequest): number {
  const deeper = (depth: number, { request }: RequestOp): number =>
    request.case === "requestTxn" ? Math.max(depth, 1 + nestingOf(request.value)) : depth;
  return failure.reduce(deeper, success.reduce(deeper, 0));
}

/** Returns an error message, or undefined if the transaction is valid. */
export function etcdTxnProblem(txn: TxnRequest, limits = LIMITS): string | undefined {
  if (partsOf(txn) > limits.maxTxnParts) return TOO_MANY_OPERATIONS;
  const problem = shapeProblem(txn, MAX_TXN_OPERATIONS, limits);
  if (problem !== undefined) return problem;
  return hasDuplicateKey(txn.success) || hasDuplicateKey(txn.failure) ? DUPLICATE_KEY : undefined;
}

function partsOf({ compare, success, failure }: TxnRequest): number {
  const add = (parts: number, { request }: RequestOp): number =>
    parts + 1 + (request.case === "requestTxn" ? partsOf(request.value) : 0);
  return failure.reduce(add, success.reduce(add, compare.length));
}

function hasDuplicateKey(operations: readonly RequestOp[]): boolean {
  const mayConflict = operations.length > 1 || operations[0]?.request.case === "requestTxn";
  return mayConflict && writesOf(operations) === undefined;
}

/** @param maxLength the maximum length of each list. Nested transactions get what their parent's longest list leaves. */
function shapeProblem(
  { compare, success, failure }: TxnRequest,
  maxLength: number,
  limits: CommandLimits,
): string | undefined {
  const longest = Math.max(compare.length, success.length, failure.length);
  if (longest > maxLength) return TOO_MANY_OPERATIONS;
  return (
    firstProblem(compare, compareProblem) ??
    firstProblem([...success, ...failure], (operation) =>
      operationProblem(operation, maxLength - longest, limits),
    )
  );
}

function compareProblem({ key, result, target, targetUnion }: Compare): string | undefined {
  if (key.length === 0) return KEY_NOT_PROVIDED;
  const expected = COMPARED[target];
  if (expected === undefined || Compare_CompareResult[result] === undefined) {
    return `a comparison of target ${target} with result ${result} is not known here`;
  }
  if (targetUnion.case === undefined || targetUnion.case === expected) return undefined;
  return `a comparison of ${expected} is given ${targetUnion.case}`;
}

function operationProblem(
  { request }: RequestOp,
  maxLength: number,
  limits: CommandLimits,
): string | undefined {
  switch (request.case) {
    case "requestRange":
    case "requestDeleteRange":
      return request.value.key.length === 0 ? KEY_NOT_PROVIDED : undefined;
    case "requestPut": {
      const { key, value, lease, ignoreValue, ignoreLease } = request.value;
      if (key.length === 0) return KEY_NOT_PROVIDED;
      if (ignoreValue && value.length > 0) return VALUE_PROVIDED;
      if (ignoreLease && lease !== 0n) return LEASE_PROVIDED;
      return keyLengthProblem(key.length, limits) ?? leasedValueProblem(lease, value, limits);
    }
    case "requestTxn":
      return shapeProblem(request.value, maxLength, limits);
    case undefined:
      return "the transaction has an operation that is not known here";
  }
}

/** The keys that a list of operations may write, whichever nested branches are taken. */
interface Writes {
  readonly puts: ReadonlySet<string>;
  readonly deletes: KeyIntervals;
}

/** Returns undefined if a key could be written twice. Only one branch of a transaction runs, so both may write the same key. */
function writesOf(operations: readonly RequestOp[]): Writes | undefined {
  const puts = new Set<string>();
  const deletes = new KeyIntervals();
  const isWritten = (key: string): boolean => puts.has(key) || deletes.has(key);
  for (const { request } of operations) {
    if (request.case !== "requestDeleteRange") continue;
    deletes.add(etcdSpan(request.value.key, request.value.rangeEnd));
  }
  for (const { request } of operations) {
    if (request.case !== "requestTxn") continue;
    const success = writesOf(request.value.success);
    const failure = writesOf(request.value.failure);
    if (success === undefined || failure === undefined) return undefined;
    const nested = new Set([...success.puts, ...failure.puts]);
    if ([...nested].some(isWritten)) return undefined;
    for (const key of nested) puts.add(key);
    deletes.addAll(success.deletes);
    deletes.addAll(failure.deletes);
  }
  for (const { request } of operations) {
    if (request.case !== "requestPut") continue;
    const key = binaryString(request.value.key);
    if (isWritten(key)) return undefined;
    puts.add(key);
  }
  return { puts, deletes };
}

function firstProblem<T>(
  parts: readonly T[],
  problemOf: (part: T) => string | undefined,
): string | undefined {
  for (const part of parts) {
    const problem = problemOf(part);
    if (problem !== undefined) return problem;
  }
  return undefined;
}
