// The values and errors that remote callers of a database receive.

import { create, fromJson, type JsonValue, type MessageInitShape } from "@bufbuild/protobuf";
import { type Value, ValueSchema } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError } from "@connectrpc/connect";
import {
  ErrorDetail_Outcome,
  ErrorDetailSchema,
  FailureDetail_Kind,
} from "../../../gen/raftnode/common_pb.js";
import { DatabaseErrorDetailSchema } from "../../../gen/raftnode/database_pb.js";
import { type ChangesCompacted, HANDLER_FAILED } from "../../../protocol/command-errors.js";
import type { CommandRejected } from "../../../protocol/command-rejected.js";
import { errorDetail, NO_LEADER, toConnectError } from "../../../protocol/connect-errors.js";
import { ServiceError } from "../../../raft/routing/errors.js";
import type { RaftNodeError } from "../../../raft/runtime/errors.js";
import { errorOfKind } from "../../../rpc/failure-detail.js";
import { heapLimitBytes } from "../../../util/heap.js";
import { parseJson } from "../../../util/json.js";
import { Lane } from "../../../util/lane.js";
import { abridged, shown } from "../../../util/shown.js";
import { systemClock } from "../../../util/system-clock.js";
import type { Issue } from "../../input/standard-schema.js";
import { storedToJsonText } from "../../protocol/values/json-text.js";
import { exceededLimit } from "../../protocol/values/library-limits.js";
import { encodeValue } from "../../protocol/values/plain-data.js";
import { AS_PROTOBUF_VALUE, decodedBytesOf } from "./json-memory.js";

const MAX_NAME_LENGTH = 300;
const MAX_ISSUES = 10;
const MAX_ISSUE_LENGTH = 200;
/** gRPC sends the details in a trailer, beside the message, and many clients accept only 8 KiB of trailers. */
const MAX_ISSUES_BYTES = 2 * 1024;
/** A shorter text is converted at once, and without a limit. */
const MIN_CHECKED_LENGTH = 32 * 1024;
/** The part of the heap's limit that one value may take. The free heap is no measure, because V8 lets garbage fill it. */
const HEAP_SHARE = 1 / 4;

/** Converts a value in its stored form. @param refuse creates the error for a value that is too large or too deep */
export function toValue(stored: string, refuse: (problem: string) => Error): Value | undefined {
  if (stored === "") return undefined;
  const text = storedToJsonText(stored);
  if (
    text.length >= MIN_CHECKED_LENGTH &&
    decodedBytesOf(text, AS_PROTOBUF_VALUE) > HEAP_SHARE * heapLimitBytes()
  )
    throw refuse(
      `this node has too little memory to send a response of ${text.length} characters as a google.protobuf.Value: set as_text in the request`,
    );
  const json = parseJson(text) as JsonValue;
  try {
    return fromJson(ValueSchema, json);
  } catch {
    throw refuse("the response does not fit into a google.protobuf.Value: set as_text in the request");
  }
}

/** A large result waits for a turn of its own, so that the previous one has been encoded. Calls often end together. */
export async function toValueInTurn(
  ...[stored, refuse]: Parameters<typeof toValue>
): Promise<Value | undefined> {
  if (stored.length >= MIN_CHECKED_LENGTH) await Lane.of(systemClock, "responses").next();
  return toValue(stored, refuse);
}

/** It is the same whether or not the machine has the name. Without an ErrorDetail, a client tries the other nodes. */
export function notExposed(
  kind: "command" | "query" | "table" | "view" | "leases",
  name: string,
): ConnectError {
  const problem = `this node does not expose the ${kind} ${shown(abridged(name, MAX_NAME_LENGTH))}`;
  return errorOfKind(FailureDetail_Kind.NOT_EXPOSED, problem);
}

/** The message of the exception may quote anything that the handler has read, so only the log has it, unless it names a limit. */
export function handlerFailed(subject: string, problem = ""): ConnectError {
  const limit = exceededLimit(problem);
  if (limit !== undefined) {
    const error = withoutEffect(HANDLER_FAILED, `${subject} failed: ${limit}`, Code.Internal);
    return withDetail(error, { exceededLimit: limit });
  }
  return withoutEffect(
    HANDLER_FAILED,
    `${subject} failed, and the log of a node has the reason`,
    Code.Internal,
  );
}

/**
 * Marks an error of `expose.authorize` as a refusal, whatever its code, so that clients do not retry it. It states no outcome, because
 * the hook may have allowed an earlier attempt.
 */
export function refusal(error: ConnectError): ConnectError {
  const copy = toConnectError(error, "read", NO_LEADER);
  const reason = error.code === Code.Unauthenticated ? "unauthenticated" : "permissionDenied";
  return withErrorDetail(copy, { reason });
}

/** Corrects the error of a command of which an earlier attempt may have been applied. */
export function afterEarlierAttempt(error: ConnectError): ConnectError {
  return withErrorDetail(error, {
    ...create(ErrorDetailSchema, errorDetail(error)),
    outcome: ErrorDetail_Outcome.UNKNOWN,
  });
}

export function rejectionText({ code, message, details }: CommandRejected): string {
  return encodeValue([code, message, details]);
}

/** The outcome is that of this attempt. Only the client knows whether there were others. */
export function sessionExpired({ message }: RaftNodeError): ConnectError {
  return withoutEffect("sessionExpired", message, Code.FailedPrecondition);
}

export function compacted({ message, compactedIndex }: ChangesCompacted): ConnectError {
  const error = toConnectError(new ServiceError("compacted", message), "read", NO_LEADER);
  return withDetail(error, { compactedIndex });
}

/** Adds the issues of the schema that has refused an input. Returns any other error unchanged. */
export function withIssues(error: RaftNodeError, purpose: "read" | "write"): Error {
  if (error.code !== "invalidArgument" || !Array.isArray(error.cause)) return error;
  const issues = error.cause.slice(0, MAX_ISSUES).map(({ message, path = [] }: Issue) => ({
    message: abridged(String(message), MAX_ISSUE_LENGTH),
    path: path.map((segment) => {
      const key = typeof segment === "object" ? segment.key : segment;
      return typeof key === "number" ? key : abridged(String(key), MAX_ISSUE_LENGTH);
    }),
  }));
  while (Buffer.byteLength(JSON.stringify(issues)) > MAX_ISSUES_BYTES) issues.pop();
  return withDetail(toConnectError(error, purpose, NO_LEADER), { issuesJson: JSON.stringify(issues) });
}

function withoutEffect(reason: string, message: string, code: Code): ConnectError {
  const value = { reason, outcome: ErrorDetail_Outcome.NOT_APPLIED };
  return new ConnectError(message, code, undefined, [{ desc: ErrorDetailSchema, value }]);
}

function withErrorDetail(
  error: ConnectError,
  value: MessageInitShape<typeof ErrorDetailSchema>,
): ConnectError {
  const others = error.details.filter((detail) => !("desc" in detail) || detail.desc !== ErrorDetailSchema);
  error.details = [{ desc: ErrorDetailSchema, value }, ...others];
  return error;
}

function withDetail(
  error: ConnectError,
  value: MessageInitShape<typeof DatabaseErrorDetailSchema>,
): ConnectError {
  error.details.push({ desc: DatabaseErrorDetailSchema, value });
  return error;
}
