// The one table by which clients interpret a failed call. `REASONS` has the outcomes and retries of the errors that nodes describe
// with an ErrorDetail. This adds the errors of listeners and proxies, which have only a code, and those that no replica can have.

import { Code, ConnectError } from "@connectrpc/connect";
import { FailureDetail_Kind } from "../gen/raftnode/common_pb.js";
import { HANDLER_FAILED } from "../protocol/command-errors.js";
import { errorDetail } from "../protocol/connect-errors.js";
import { failureKind } from "../rpc/failure-detail.js";
import { isTlsMismatch, TransportError } from "../rpc/transport-errors.js";

export interface FailureRow {
  readonly reason: string;
  readonly code: Code;
  /** Any server sends this code to refuse the request as it was sent, so the attempt had no effect. */
  readonly isRefusal?: boolean;
  /** The refusal is that of one server. During a rolling upgrade, another may already support the call. */
  readonly triesOthers?: boolean;
  /** No `RaftNodeError` describes it, so `connectDatabase` throws a `ConnectError` with this code. */
  readonly isRemoteOnly?: boolean;
}

const { NO_MEMORY, NOT_EXPOSED, REQUEST_TOO_LARGE, RESPONSE_TOO_LARGE } = FailureDetail_Kind;

const OVERLOADED: FailureRow = { reason: "inboxFull", code: Code.ResourceExhausted, isRefusal: true };
const TOO_LARGE: FailureRow = { reason: "tooLarge", code: Code.ResourceExhausted, isRefusal: true };
const CONNECTION_LOST: FailureRow = { reason: "connectionLost", code: Code.Unavailable };

const ROWS: readonly FailureRow[] = [
  TOO_LARGE,
  { reason: "invalidArgument", code: Code.InvalidArgument, isRefusal: true },
  { reason: "unauthenticated", code: Code.Unauthenticated, isRefusal: true, isRemoteOnly: true },
  { reason: "permissionDenied", code: Code.PermissionDenied, isRefusal: true, isRemoteOnly: true },
  { reason: "unknownGroup", code: Code.NotFound, isRefusal: true, isRemoteOnly: true },
  {
    reason: "unimplemented",
    code: Code.Unimplemented,
    isRefusal: true,
    isRemoteOnly: true,
    triesOthers: true,
  },
  { reason: HANDLER_FAILED, code: Code.Internal, isRemoteOnly: true },
  { reason: "deadlineExceeded", code: Code.DeadlineExceeded },
];

/** connect-es may report a response that ends too early as an invalid argument. Proxies end one like that when their node dies. */
const CUT_SHORT = /^protocol error: (missing EndStreamResponse|incomplete envelope|promised \d+ bytes)/;
/** Connect has no code for the status with which a proxy refuses a large request. */
const CONTENT_TOO_LARGE = /^(the peer responded with )?HTTP 413\b/;

/** The reasons with which a feed cannot continue on any node, at any time. */
const FINAL_REASONS = new Set<string | undefined>([
  "compacted",
  "otherCluster",
  "invalidArgument",
  "tooLarge",
]);
/** Nodes send these without an ErrorDetail, and with codes that a proxy or an overloaded node also uses for passing failures. */
const FINAL_KINDS = new Set<FailureDetail_Kind | undefined>([
  NOT_EXPOSED,
  REQUEST_TOO_LARGE,
  RESPONSE_TOO_LARGE,
]);

/** Returns the row of an error's reason, or of its code if it has no ErrorDetail. */
export function rowOf(error: unknown): FailureRow {
  if (!(error instanceof ConnectError)) return CONNECTION_LOST;
  const { code, rawMessage } = error;
  const reason = errorDetail(error)?.reason;
  if (reason !== undefined) return ROWS.find((row) => row.reason === reason) ?? { reason, code };
  if (code === OVERLOADED.code && failureKind(error) === NO_MEMORY) return OVERLOADED;
  if (code === Code.Unknown && CONTENT_TOO_LARGE.test(rawMessage)) return TOO_LARGE;
  // Transports report their own failures as `Internal`, too.
  if (code === Code.Internal || (code === Code.InvalidArgument && CUT_SHORT.test(rawMessage)))
    return CONNECTION_LOST;
  return ROWS.find((row) => row.code === code) ?? CONNECTION_LOST;
}

/** Whether an error with the code of a refusal is about the response instead, so that the call may have had an effect. */
export function isAboutResponse(error: unknown): boolean {
  if (!(error instanceof ConnectError)) return false;
  return error.cause instanceof TransportError || failureKind(error) === RESPONSE_TOO_LARGE;
}

/** Whether reopening a feed would only repeat the error. */
export function endsFeed(error: ConnectError): boolean {
  return (
    FINAL_REASONS.has(errorDetail(error)?.reason) ||
    FINAL_KINDS.has(failureKind(error)) ||
    isTlsMismatch(error)
  );
}
