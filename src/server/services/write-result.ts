// Checks the result of a user's state machine before it becomes a response. A bare node hands any value to its proposer,
// and the same bytes to all retries of a key.

import { create } from "@bufbuild/protobuf";
import type { HandlerContext } from "@connectrpc/connect";
import { type WriteResponse, WriteResponseSchema } from "../../gen/service_pb.js";
import type { LogIndex } from "../../raft/core/types.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { isSharedResult } from "../../raft/runtime/receipts/shared-results.js";
import type { ProposeResult } from "../../raft/runtime/requests/proposals.js";
import { responseMemoryOf } from "../../rpc/memory/reservation.js";
import { shown } from "../../util/shown.js";

const originals = new WeakMap<ProposeResult, ProposeResult>();

/** Copies a result that the retries of a key share when it is first read, because the caller may overwrite it. */
export function withOwnResult(shared: ProposeResult): { result: Buffer; readonly index: LogIndex } {
  let copy: Buffer | undefined;
  const written = {
    get result(): Buffer {
      copy ??= Buffer.from(shared.result);
      return copy;
    },
    set result(bytes: Buffer) {
      copy = bytes;
    },
    index: shared.index,
  };
  originals.set(written, shared);
  return written;
}

/** Encoding copies the result. So the retries of a key take turns, instead of having their streams evicted. */
export function toWriteResponse(
  written: ProposeResult,
  context: HandlerContext,
): WriteResponse | Promise<WriteResponse> {
  const { index, result } = requireBytes(originals.get(written) ?? written);
  const response = create(WriteResponseSchema, { index, result });
  if (!isSharedResult(result)) return response;
  const reserved = responseMemoryOf(context, "write").reserve(result.length, context.signal);
  return reserved.then(() => response);
}

/** @throws RaftNodeError `outcomeUnknown` if the result is not bytes */
export function requireBytes(applied: ProposeResult): ProposeResult {
  const result: unknown = applied.result;
  // Protobuf also encodes an array of bytes, and omits an empty string.
  if (ArrayBuffer.isView(result) || Array.isArray(result) || result === "") return applied;
  if (result instanceof ArrayBuffer) return { ...applied, result: new Uint8Array(result) };
  // A string is the user's data, and may be large.
  const got = typeof result === "string" ? "a string" : shown(result);
  throw new RaftNodeError(
    "outcomeUnknown",
    `the command was applied, but the state machine's apply returned ${got} as its result: return bytes, as in Buffer.from(text)`,
  );
}
