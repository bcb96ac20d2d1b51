// etcd's clients use an error's code and message to decide whether to retry, log in again or give up. The expected values come
// from api/v3rpc/rpctypes/error.go in etcd 3.5.

import { Code, ConnectError } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { Election } from "../../../src/gen/etcd/election_pb.js";
import { Lock } from "../../../src/gen/etcd/lock_pb.js";
import { KV, Watch } from "../../../src/gen/etcd/rpc_pb.js";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../../src/gen/raftnode/common_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import {
  ERROR_TABLE,
  errorDetail,
  RulesChanged,
  toConnectError,
} from "../../../src/protocol/connect-errors.js";
import { ServiceError } from "../../../src/raft/routing/errors.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import type { ErrorReason } from "../../../src/raft/runtime/outcomes.js";
import { etcdRefusal, withEtcdErrors } from "../../../src/store/etcd/etcd-errors.js";
import { AUTH_PROBLEMS } from "../../../src/store/kv/metadata/auth.js";

const { Unavailable, ResourceExhausted, OutOfRange, NotFound, FailedPrecondition } = Code;

const NOBODY = { leaderId: undefined, leaderAddress: undefined };

/** Undefined means that etcd has no equivalent, so the error keeps its own code and message. */
const KNOWN: Readonly<Record<ErrorReason, readonly [Code, string?] | undefined>> = {
  compacted: [OutOfRange, "etcdserver: mvcc: required revision has been compacted"],
  leaseNotFound: [NotFound, "etcdserver: requested lease not found"],
  noLeader: [Unavailable, "etcdserver: no leader"],
  notLeader: [FailedPrecondition, "etcdserver: not leader"],
  proposalDropped: [Unavailable, "etcdserver: leader changed"],
  readDropped: [Unavailable, "etcdserver: leader changed"],
  outcomeUnknown: [Unavailable, "etcdserver: request timed out, possibly due to previous leader failure"],
  deadlineExceeded: [Unavailable, "etcdserver: request timed out"],
  nodeStopped: [Unavailable, "etcdserver: server stopped"],
  shuttingDown: [Unavailable, "etcdserver: server stopped"],
  noSpace: [ResourceExhausted, "etcdserver: mvcc: database space exceeded"],
  inboxFull: [ResourceExhausted, "etcdserver: too many requests"],
  unauthenticated: [Code.Unauthenticated, "etcdserver: invalid auth token"],
  permissionDenied: [Code.PermissionDenied, "etcdserver: permission denied"],
  // This code makes clients fail over to another node.
  notMember: [Unavailable],
  aborted: undefined,
  tooLarge: undefined,
  invalidArgument: undefined,
  membershipRefused: undefined,
  watcherTooSlow: undefined,
  sessionExpired: undefined,
  answerLost: undefined,
  txnAnswerLost: undefined,
  unsupported: undefined,
  unknownGroup: undefined,
  otherCluster: undefined,
  internal: undefined,
};

test("every error maps to etcd's code and message, and keeps its reason and outcome", async () => {
  for (const [reason, row] of Object.entries(ERROR_TABLE)) {
    const known = Object.entries(KNOWN).find(([name]) => name === reason)?.[1];
    const [code, sentence = "why"] = known ?? [row.code];
    const value = { reason, outcome: row.outcome };
    const thrown = new ConnectError("why", row.code, undefined, [{ desc: ErrorDetailSchema, value }]);
    const mapped = await withEtcdErrors(() => Promise.reject(thrown)).catch(ConnectError.from);
    const detail = errorDetail(mapped);
    expect([detail?.reason, detail?.outcome, mapped.code, mapped.rawMessage]).toEqual([
      reason,
      row.outcome,
      code,
      sentence,
    ]);
  }
});

const OLD_RULES = "etcdserver: revision of auth store is old";
/** The errors for an invalid auth change, or for auth state that changed concurrently. */
const SENTENCES: Readonly<Record<string, Code>> = {
  "etcdserver: root user does not exist": FailedPrecondition,
  "etcdserver: root user does not have root role": FailedPrecondition,
  "etcdserver: user name is empty": Code.InvalidArgument,
  "etcdserver: user name already exists": FailedPrecondition,
  "etcdserver: user name not found": FailedPrecondition,
  "etcdserver: role name is empty": Code.InvalidArgument,
  "etcdserver: role name already exists": FailedPrecondition,
  "etcdserver: role name not found": FailedPrecondition,
  "etcdserver: role is not granted to the user": FailedPrecondition,
  "etcdserver: permission not given": Code.InvalidArgument,
  "etcdserver: permission is not granted to the role": FailedPrecondition,
  "etcdserver: invalid auth management": Code.InvalidArgument,
  // Clients log in again after this error.
  [OLD_RULES]: Code.InvalidArgument,
};

test("auth management errors map to etcd's codes", async () => {
  const thrown = [
    ...Object.values(AUTH_PROBLEMS).map((problem) => new RaftNodeError("invalidArgument", problem)),
    new RulesChanged(),
  ];
  const mapped = await Promise.all(
    thrown.map((error) =>
      withEtcdErrors(() => Promise.reject(toConnectError(error, "write", NOBODY))).catch(ConnectError.from),
    ),
  );
  const known = mapped.filter(({ rawMessage }) => rawMessage.startsWith("etcdserver: "));
  expect(Object.fromEntries(known.map(({ rawMessage, code }) => [rawMessage, code]))).toEqual(SENTENCES);
});

test.each([KV.method.put, Lock.method.lock, Election.method.observe, Watch.method.watch])(
  "a denied $name call gets etcd's error and is reported as not applied",
  (method) => {
    const mapped = (reason: "unauthenticated" | "permissionDenied", isAnonymous: boolean) => {
      const refusal = etcdRefusal(
        method,
        toConnectError(new ServiceError(reason, "no"), "write", NOBODY),
        isAnonymous,
      );
      expect(errorDetail(refusal)).toMatchObject({ reason, outcome: ErrorDetail_Outcome.NOT_APPLIED });
      return [refusal.code, refusal.rawMessage];
    };
    expect(mapped("unauthenticated", true)).toEqual([Code.InvalidArgument, "etcdserver: user name is empty"]);
    expect(mapped("permissionDenied", false)).toEqual(KNOWN.permissionDenied);
    expect(mapped("unauthenticated", false)).toEqual(
      method === Watch.method.watch
        ? [Unavailable, "etcdserver: permission denied: log in again"]
        : KNOWN.unauthenticated,
    );
  },
);

test("errors of native services and errors without a reason are unchanged", async () => {
  const refusal = toConnectError(new ServiceError("unauthenticated", "no"), "write", NOBODY);
  for (const isAnonymous of [true, false]) {
    expect(etcdRefusal(KvService.method.watch, refusal, isAnonymous)).toBe(refusal);
  }
  const bare = new ConnectError(AUTH_PROBLEMS.userExists, Code.Internal);
  await expect(withEtcdErrors(() => Promise.reject(bare))).rejects.toBe(bare);
});
