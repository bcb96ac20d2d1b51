// Errors as etcd's clients know them: they compare the sentence, and decide by the code whether to try again.

import type { DescMethod } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { Watch } from "../../gen/etcd/rpc_pb.js";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../gen/service_pb.js";
import { type ErrorReason, errorDetail, isKnownReason, RulesChanged } from "../../services/connect-errors.js";
import { AUTH_PROBLEMS } from "../users/auth.js";

/** Without a sentence: etcd has none. */
type Known = readonly [Code, string?];

const SERVER_STOPPED: Known = [Code.Unavailable, "etcdserver: server stopped"];
const TIMED_OUT: Known = [Code.Unavailable, "etcdserver: request timed out"];

const ETCD_PACKAGES = ["etcdserverpb.", "v3lockpb.", "v3electionpb."];

/** What is not listed keeps its own sentence: etcd has none for it. */
const BY_REASON: Readonly<Partial<Record<ErrorReason, Known>>> = {
  compacted: [Code.OutOfRange, "etcdserver: mvcc: required revision has been compacted"],
  leaseNotFound: [Code.NotFound, "etcdserver: requested lease not found"],
  noLeader: [Code.Unavailable, "etcdserver: no leader"],
  notLeader: [Code.FailedPrecondition, "etcdserver: not leader"],
  // A member of etcd that was removed is gone, and clients go on at another one.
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

const PRECONDITIONS = [
  AUTH_PROBLEMS.noRootUser,
  AUTH_PROBLEMS.noRootRole,
  AUTH_PROBLEMS.userExists,
  AUTH_PROBLEMS.userNotFound,
  AUTH_PROBLEMS.roleExists,
  AUTH_PROBLEMS.roleNotFound,
  AUTH_PROBLEMS.roleNotGranted,
  AUTH_PROBLEMS.permissionNotGranted,
];

/** Where the reason alone does not say it. */
const BY_SENTENCE: ReadonlyMap<string, Known> = new Map<string, Known>([
  ...PRECONDITIONS.map((sentence): [string, Known] => [sentence, [Code.FailedPrecondition, sentence]]),
  // etcd's clients log in again, and call again.
  [RulesChanged.sentence, [Code.InvalidArgument, "etcdserver: revision of auth store is old"]],
]);

/** The detail stays: a node that forwarded the call decides by it. */
function toEtcdError(error: unknown): unknown {
  const detail = errorDetail(error);
  const { rawMessage } = ConnectError.from(error);
  const known = detail && findKnownError(detail.reason, rawMessage);
  if (detail === undefined || known === undefined) return error;
  const [code, sentence = rawMessage] = known;
  return new ConnectError(sentence, code, undefined, [{ desc: ErrorDetailSchema, value: detail }]);
}

function findKnownError(reason: string, message: string): Known | undefined {
  return BY_SENTENCE.get(message) ?? (isKnownReason(reason) ? BY_REASON[reason] : undefined);
}

/**
 * What was not done, in etcd's words. With a detail: without one, a node that has forwarded the call would take its outcome for
 * unknown.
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

/** For the guard, which refuses calls before they reach a service. */
export function etcdRefusal(method: DescMethod, refusal: ConnectError, isAnonymous: boolean): ConnectError {
  if (!ETCD_PACKAGES.some((name) => method.parent.typeName.startsWith(name))) return refusal;
  if (isAnonymous) return etcdError(AUTH_PROBLEMS.userEmpty, Code.InvalidArgument, "unauthenticated");
  // Clients go on with their watches after this code alone. They log in for each new stream; those for Java do if the sentence begins so.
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

export async function* streamWithEtcdErrors<T>(answers: AsyncIterable<T>): AsyncGenerator<T> {
  try {
    yield* answers;
  } catch (error) {
    throw toEtcdError(error);
  }
}
