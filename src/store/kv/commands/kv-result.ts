// Builds and encodes the results of commands. Pure.

import { Denial, type KvResult, KvResultSchema, SessionProblem } from "../../../gen/records/store_pb.js";
import { encodeMessage } from "../../../util/protobuf/codec.js";
import type { Work } from "../../../util/work.js";
import { encodeInSlices, entriesOfResult, MANY_ENTRIES } from "./sliced-protobuf.js";

/** Creates the result of a successful write. It is a literal, because `create` would be much of the cost of a write. */
export function newResult(revision: bigint, existed: boolean, modRevision = 0n): KvResult {
  return {
    $typeName: "raftnode.records.v1.KvResult",
    revision,
    existed,
    rejected: "",
    refused: false,
    modRevision,
    sessionProblem: SessionProblem.NONE,
    leaseId: 0n,
    missingLeaseId: 0n,
    overLimit: "",
    deleted: 0n,
    entries: [],
    more: false,
    denial: Denial.NONE,
  };
}

export function* encodeAnyResult(result: KvResult): Work<Uint8Array> {
  return entriesOfResult(result) < MANY_ENTRIES
    ? encodeResult(result)
    : yield* encodeInSlices(KvResultSchema, result);
}

export function encodeResult(result: KvResult): Uint8Array {
  return encodeMessage(KvResultSchema, result);
}
