// Validates transactions of KvService, translates them for the engine, and its results back. Pure.

import { create } from "@bufbuild/protobuf";
import {
  type Compare,
  Compare_Relation,
  type TxnOperation,
  type TxnRequest,
  type TxnResponse,
  TxnResponseSchema,
  type TxnResult,
  TxnResultSchema,
} from "../../../gen/raftnode/kv_pb.js";
import { assertNever } from "../../../raft/core/errors.js";
import type { Work } from "../../../util/work.js";
import { LIMITS } from "../kv-formats.js";
import { keyRangeProblem, keySpan, singleSpan } from "../kv-key-range.js";
import {
  type CommandLimits,
  keyProblem,
  leasedValueProblem,
  MAX_TXN_COMPARES,
  MAX_TXN_OPERATIONS,
  MAX_TXN_RANGE_ENTRIES,
  MAX_TXN_RESULT_BYTES,
} from "../kv-limits.js";
import { keyValue, keyValues } from "../kv-record.js";
import type { LeaseProblem } from "../metadata/kv-leases.js";
import type { KeyComparison, Relation } from "./kv-comparison.js";
import { tooManyKeys } from "./kv-delete-range.js";
import type { Operation, OperationResult } from "./kv-operations.js";
import { tooManyReads } from "./kv-read-budget.js";
import { applyTransaction } from "./kv-transaction.js";
import type { KvView } from "./kv-view.js";

const RELATIONS: Readonly<Record<Compare_Relation, Relation>> = {
  [Compare_Relation.EQUAL]: "equal",
  [Compare_Relation.NOT_EQUAL]: "notEqual",
  [Compare_Relation.LESS]: "less",
  [Compare_Relation.GREATER]: "greater",
};

/** Returns an error message, or undefined if the transaction is valid. Every node must reach the same result. */
export function txnProblem({ compare, success, failure }: TxnRequest, limits = LIMITS): string | undefined {
  if (compare.length > MAX_TXN_COMPARES) {
    return `compare has ${compare.length} comparisons, at most ${MAX_TXN_COMPARES} are allowed`;
  }
  return (
    firstProblem("compare", compare, (one) => compareProblem(one, limits)) ??
    operationsProblem("success", success, limits) ??
    operationsProblem("failure", failure, limits)
  );
}

/** Applies a transaction without a `txnProblem`. A refusal changes nothing. */
export function* applyTxn(view: KvView, txn: TxnRequest): Work<{ readonly txn: TxnResponse } | LeaseProblem> {
  const translated = {
    compare: txn.compare.map(comparisonOf),
    success: txn.success.flatMap((one) => operationOf(one) ?? []),
    failure: txn.failure.flatMap((one) => operationOf(one) ?? []),
  };
  const outcome = yield* applyTransaction(view, translated, {
    maxBytes: MAX_TXN_RESULT_BYTES,
    beyond: "cut",
  });
  if ("problem" in outcome) {
    if (outcome.problem === "tooManyReads") return { overLimit: tooManyReads(view.limits.maxReadBytes) };
    if (outcome.problem === "resultTooLarge")
      return { overLimit: "the response would be too large: read less in one transaction" };
    // `keyNotFound` needs options that only etcd's API has.
    return { overLimit: tooManyKeys(view.limits) };
  }
  if (!("results" in outcome)) return outcome;
  const results = outcome.results.map(resultOf);
  return {
    txn: create(TxnResponseSchema, { succeeded: outcome.succeeded, revision: view.revision, results }),
  };
}

export function comparisonOf({ key, relation, target }: Compare): KeyComparison {
  const span = singleSpan(key);
  if (target.case === "value")
    return { span, relation: RELATIONS[relation], operand: { field: "value", value: target.value } };
  if (target.case !== "exists" && target.case !== undefined) {
    return { span, relation: RELATIONS[relation], operand: { field: target.case, value: target.value } };
  }
  const mustExist = target.value === (relation === Compare_Relation.EQUAL);
  return { span, relation: mustExist ? "notEqual" : "equal", operand: { field: "version", value: 0n } };
}

function operationOf({ operation }: TxnOperation): Operation | undefined {
  switch (operation.case) {
    case "set": {
      const { key, value, leaseId } = operation.value;
      return { kind: "put", key, value, leaseId, returnsPrevious: false };
    }
    case "get":
    case "delete":
      return { kind: operation.case, key: operation.value.key };
    case "deleteRange": {
      const { range, previousEntries } = operation.value;
      return { kind: "deleteRange", deletion: { span: keySpan(range), returnsPrevious: previousEntries } };
    }
    case "range": {
      const { range, limit, keysOnly } = operation.value;
      const most = Math.min(limit || MAX_TXN_RANGE_ENTRIES, MAX_TXN_RANGE_ENTRIES);
      return {
        kind: "range",
        query: { span: keySpan(range), limit: most, maxBytes: MAX_TXN_RESULT_BYTES, keysOnly },
      };
    }
    case undefined:
      return undefined;
  }
}

function resultOf(result: OperationResult): TxnResult {
  switch (result.kind) {
    case "put":
      return create(TxnResultSchema, {
        result: { case: "set", value: { existed: result.existed } },
      });
    case "delete":
      return create(TxnResultSchema, { result: { case: "delete", value: { deleted: result.existed } } });
    case "deleteRange": {
      const { count, previous } = result.deleted;
      return create(TxnResultSchema, {
        result: { case: "deleteRange", value: { deleted: BigInt(count), entries: keyValues(previous) } },
      });
    }
    case "get": {
      const { key, record } = result;
      return create(TxnResultSchema, {
        result: { case: "get", value: record === undefined ? {} : { entry: keyValue(key, record) } },
      });
    }
    case "range": {
      const { entries, more } = result.range;
      return create(TxnResultSchema, {
        result: { case: "range", value: { entries: keyValues(entries), more } },
      });
    }
    case "txn":
      return create(TxnResultSchema);
  }
}

function compareProblem({ key, relation, target }: Compare, limits: CommandLimits): string | undefined {
  const problem = keyProblem(key, limits);
  if (problem !== undefined) return problem;
  if (Compare_Relation[relation] === undefined) return `relation ${relation} is not known here`;
  if (target.case === undefined) {
    return "it has no target: give version, create_revision, mod_revision, value or exists";
  }
  const isOrder = relation === Compare_Relation.LESS || relation === Compare_Relation.GREATER;
  if (target.case === "exists" && isOrder) return "exists can only be EQUAL or NOT_EQUAL";
  return undefined;
}

function operationsProblem(
  name: string,
  operations: readonly TxnOperation[],
  limits: CommandLimits,
): string | undefined {
  if (operations.length > MAX_TXN_OPERATIONS) {
    return `${name} has ${operations.length} operations, at most ${MAX_TXN_OPERATIONS} are allowed`;
  }
  const written = new Set<string>();
  const spans = operations.flatMap(({ operation }) =>
    operation.case === "deleteRange" && keyRangeProblem(operation.value.range, limits) === undefined
      ? [keySpan(operation.value.range)]
      : [],
  );
  return firstProblem(name, operations, ({ operation }) => {
    switch (operation.case) {
      case "set":
      case "delete": {
        const { key } = operation.value;
        if (written.has(key) || spans.some((span) => span.includes(key)))
          return `key ${JSON.stringify(key)} is written twice`;
        written.add(key);
        if (operation.case === "delete") return keyProblem(key, limits);
        return (
          keyProblem(key, limits) ??
          leasedValueProblem(operation.value.leaseId, operation.value.value, limits)
        );
      }
      case "get":
        return keyProblem(operation.value.key, limits);
      case "range":
      case "deleteRange":
        return keyRangeProblem(operation.value.range, limits);
      case undefined:
        return "it has no operation that is known here";
      default:
        return assertNever(operation);
    }
  });
}

function firstProblem<T>(
  name: string,
  parts: readonly T[],
  problemOf: (part: T) => string | undefined,
): string | undefined {
  for (const [at, part] of parts.entries()) {
    const problem = problemOf(part);
    if (problem !== undefined) return `${name}[${at}]: ${problem}`;
  }
  return undefined;
}
