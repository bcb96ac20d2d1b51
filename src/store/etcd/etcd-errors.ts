// Translates errors for etcd's clients, which compare the message and use the code to decide whether to retry.

import type { DescMethod } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { Watch } from "../../gen/etcd/rpc_pb.js";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../gen/raftnode/common_pb.js";
import { errorDetail, factsOfResponse } from "../../protocol/connect-errors.js";
import { type ErrorReason, isKnownReason } from "../../raft/runtime/outcomes.js";
import { mapStreamErrors } from "../../util/stream-errors.js";
import { AUTH_PROBLEMS } from "../kv/metadata/auth.js";

/** A code and etcd's message. The message is omitted if etcd has none. */
type Known = readonly [Code, string?];

const SERVER_STOPPED: Known = [Code.Unavailable, "etcdserver: server stopped"];
const TIMED_OUT: Known = [Code.Unavailable, "etcdserver: request timed out"];

const ETCD_PACKAGES = ["etcdserverpb.", "v3lockpb.", "v3electionpb."];

/** Errors with other reasons keep their own message, because etcd has no equivalent. */
const BY_REASON: Readonly<Partial<Record<ErrorReason, Known>>> = {
  compacted: [Code.OutOfRange, "etcdserver: mvcc: required revision has been compacted"],
  leaseNotFound: [Code.NotFound, "etcdserver: requested lease not found"],
  noLeader: [Code.Unavailable, "etcdserver: no leader"],
  notLeader: [Code.FailedPrecondition, "etcdserver: not leader"],
  // A removed etcd member is unreachable, so clients move on to another one.
  notMember: [Code.Unavailable],
  proposalDropped: [Code.Unavailable, "etcdserver: leader changed"],
  readDropped: [Code.Unavailable, "etcdserver: leader changed"],
  outcomeUnknown: [
    Code.Unavailable,
    "etcdserver: request timed out, possibly due to previous leader failure",
  ],
  deadlineExceeded: TIMED_OUT,
  nodeStopped: SERVER_STOPPED,
  shuttingDown: SERVER_STOPPED,
  noSpace: [Code.ResourceExhausted, "etcdserver: mvcc: database space exceeded"],
  inboxFull: [Code.ResourceExhausted, "etcdserver: too many requests"],
  unauthenticated: [Code.Unauthenticated, "etcdserver: invalid auth token"],
  permissionDenied: [Code.PermissionDenied, "etcdserver: permission denied"],
};

/** In etcd's API, the message is what identifies these errors. */
const PRECONDITIONS: readonly string[] = [
  AUTH_PROBLEMS.noRootUser,
  AUTH_PROBLEMS.noRootRole,
  AUTH_PROBLEMS.userExists,
  AUTH_PROBLEMS.userNotFound,
  AUTH_PROBLEMS.roleExists,
  AUTH_PROBLEMS.roleNotFound,
  AUTH_PROBLEMS.roleNotGranted,
  AUTH_PROBLEMS.permissionNotGranted,
];

/** This error makes etcd's clients log in again and retry. */
const OLD_AUTH_REVISION: Known = [Code.InvalidArgument, "etcdserver: revision of auth store is old"];

/** Keeps the error detail, which a forwarding node needs. */
function toEtcdError(error: unknown): unknown {
  const detail = errorDetail(error);
  const response = ConnectError.from(error);
  const known = detail && findKnownError(detail.reason, response);
  if (detail === undefined || known === undefined) return error;
  const [code, sentence = response.rawMessage] = known;
  return new ConnectError(sentence, code, undefined, [{ desc: ErrorDetailSchema, value: detail }]);
}

function findKnownError(reason: string, response: ConnectError): Known | undefined {
  if (PRECONDITIONS.includes(response.rawMessage)) return [Code.FailedPrecondition];
  if (factsOfResponse(response)?.condition === "permissionsChanged") return OLD_AUTH_REVISION;
  return isKnownReason(reason) ? BY_REASON[reason] : undefined;
}

/**
 * Creates an error with etcd's message for a request that was not applied. Without the detail, a forwarding node would treat the
 * outcome as unknown.
 */
export function etcdError(
  sentence: string,
  code: Code,
  reason: ErrorReason = "invalidArgument",
): ConnectError {
  const detail = { reason, outcome: ErrorDetail_Outcome.NOT_APPLIED };
  return new ConnectError(sentence, code, undefined, [{ desc: ErrorDetailSchema, value: detail }]);
}

export function futureRevision(): ConnectError {
  return etcdError("etcdserver: mvcc: required revision is a future revision", Code.OutOfRange);
}

/** Translates the errors of the guard, which rejects calls before they reach a service. */
export function etcdRefusal(method: DescMethod, refusal: ConnectError, isAnonymous: boolean): ConnectError {
  if (!ETCD_PACKAGES.some((name) => method.parent.typeName.startsWith(name))) return refusal;
  if (isAnonymous) return etcdError(AUTH_PROBLEMS.userEmpty, Code.InvalidArgument, "unauthenticated");
  // Clients resume watches only after this code, and log in for each new stream. Java clients do so only if the message starts
  // like this.
  if (method === Watch.method.watch && errorDetail(refusal)?.reason === "unauthenticated")
    return etcdError("etcdserver: permission denied: log in again", Code.Unavailable, "unauthenticated");
  return ConnectError.from(toEtcdError(refusal));
}

export function withEtcdErrors<T>(run: () => Promise<T>): Promise<T> {
  return run().catch(throwAsEtcdError);
}

function throwAsEtcdError(error: unknown): never {
  throw toEtcdError(error);
}

export function streamWithEtcdErrors<T>(responses: AsyncIterable<T>): AsyncIterable<T> {
  return mapStreamErrors(() => responses, toEtcdError);
}
