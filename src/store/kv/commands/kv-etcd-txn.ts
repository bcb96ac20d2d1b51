// Translates transactions of etcd's v3 API for the engine, and its results back. Pure.

import {
  type Compare,
  Compare_CompareResult,
  type RequestOp,
  type ResponseOp,
  type TxnRequest,
  type TxnResponse,
} from "../../../gen/etcd/rpc_pb.js";
import { NO_BYTES } from "../../../raft/core/messages.js";
import type { Work } from "../../../util/work.js";
import { LIMITS } from "../kv-formats.js";
import { keyText } from "../kv-key.js";
import type { LeaseProblem } from "../metadata/kv-leases.js";
import type { KeyComparison, Relation } from "./kv-comparison.js";
import { tooManyKeys } from "./kv-delete-range.js";
import { COMPARED, KEY_NOT_FOUND } from "./kv-etcd-check.js";
import {
  ETCD_ENTRY_BYTES,
  etcdKeyValue,
  etcdKeyValues,
  etcdRangeQuery,
  etcdRangeResponse,
  etcdSpan,
} from "./kv-etcd-range.js";
import type { Operation, OperationResult, Transaction, TransactionResult } from "./kv-operations.js";
import { tooManyReads } from "./kv-read-budget.js";
import { applyTransaction } from "./kv-transaction.js";
import type { KvView } from "./kv-view.js";

const RELATIONS: Readonly<Record<Compare_CompareResult, Relation>> = {
  [Compare_CompareResult.EQUAL]: "equal",
  [Compare_CompareResult.NOT_EQUAL]: "notEqual",
  [Compare_CompareResult.LESS]: "less",
  [Compare_CompareResult.GREATER]: "greater",
};

/** Applies a transaction without an `etcdTxnProblem`. The response has no headers. A refusal changes nothing. */
export function* applyEtcdTxn(
  view: KvView,
  txn: TxnRequest,
): Work<{ readonly etcdTxn: TxnResponse } | { readonly rejected: string } | LeaseProblem> {
  const { maxEtcdResultBytes: maxBytes, measuresWholeResult } = view.limits;
  const translated = etcdTransaction(txn, measuresWholeResult ? ETCD_ENTRY_BYTES : 0);
  const outcome = yield* applyTransaction(view, translated, {
    maxBytes,
    beyond: "refuse",
    countsPrevious: measuresWholeResult,
  });
  if ("results" in outcome) return { etcdTxn: yield* etcdTxnResponse(outcome) };
  if (!("problem" in outcome)) return outcome;
  if (outcome.problem === "keyNotFound") return { rejected: KEY_NOT_FOUND };
  if (outcome.problem === "tooManyDeletions") return { rejected: tooManyKeys(view.limits) };
  if (outcome.problem === "tooManyReads") return { rejected: tooManyReads(view.limits.maxReadBytes) };
  return {
    rejected: `the answer would have more than ${maxBytes.toLocaleString("en")} bytes: ask for less at once`,
  };
}

/** @param entryBytes see RangeQuery */
export function etcdTransaction({ compare, success, failure }: TxnRequest, entryBytes: number): Transaction {
  const operations = (list: readonly RequestOp[]): Operation[] =>
    list.map((one) => operationOf(one, entryBytes)).filter((operation) => operation !== undefined);
  return { compare: compare.map(comparisonOf), success: operations(success), failure: operations(failure) };
}

function comparisonOf({ key, rangeEnd, result, target, targetUnion }: Compare): KeyComparison {
  const field = COMPARED[target];
  const given = targetUnion.value;
  return {
    span: etcdSpan(key, rangeEnd),
    relation: RELATIONS[result],
    operand:
      field === "value"
        ? { field, value: given instanceof Uint8Array ? given : NO_BYTES }
        : { field, value: typeof given === "bigint" ? given : 0n },
  };
}

function operationOf({ request }: RequestOp, entryBytes: number): Operation | undefined {
  switch (request.case) {
    case "requestRange": {
      const { revision } = request.value;
      return {
        kind: "range",
        query: etcdRangeQuery(request.value, entryBytes),
        revision: revision > 0n ? revision : undefined,
      };
    }
    case "requestPut": {
      const { key, value, lease, ignoreValue, ignoreLease, prevKv } = request.value;
      return {
        kind: "put",
        key: keyText(key),
        value: ignoreValue ? undefined : value,
        leaseId: ignoreLease ? undefined : BigInt.asUintN(64, lease),
        returnsPrevious: prevKv,
      };
    }
    case "requestDeleteRange": {
      const { key, rangeEnd, prevKv } = request.value;
      const deletion = {
        span: etcdSpan(key, rangeEnd),
        returnsPrevious: prevKv,
        maxBytes: LIMITS.maxEtcdResultBytes,
      };
      return { kind: "deleteRange", deletion };
    }
    case "requestTxn":
      return { kind: "txn", txn: etcdTransaction(request.value, entryBytes) };
    case undefined:
      return undefined;
  }
}

/** Builds the response, without headers. The messages are literals, because `create` would cost more than the writes. */
export function* etcdTxnResponse({ succeeded, results }: TransactionResult): Work<TxnResponse> {
  const responses: ResponseOp[] = [];
  for (const result of results)
    responses.push({ $typeName: "etcdserverpb.ResponseOp", response: yield* responseOf(result) });
  return { $typeName: "etcdserverpb.TxnResponse", succeeded, responses };
}

function* responseOf(result: OperationResult): Work<ResponseOp["response"]> {
  switch (result.kind) {
    case "range":
      return { case: "responseRange", value: yield* etcdRangeResponse(result.range) };
    case "put": {
      const { key, previous } = result;
      const $typeName = "etcdserverpb.PutResponse";
      return {
        case: "responsePut",
        value: previous === undefined ? { $typeName } : { $typeName, prevKv: etcdKeyValue(key, previous) },
      };
    }
    case "deleteRange": {
      const { count, previous } = result.deleted;
      const prevKvs = yield* etcdKeyValues(previous);
      return {
        case: "responseDeleteRange",
        value: { $typeName: "etcdserverpb.DeleteRangeResponse", deleted: BigInt(count), prevKvs },
      };
    }
    case "txn":
      return { case: "responseTxn", value: yield* etcdTxnResponse(result.txn) };
    case "get":
    case "delete":
      return { case: undefined };
  }
}
