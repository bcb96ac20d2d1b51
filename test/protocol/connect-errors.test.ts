// Every error code of the runtime becomes a Connect error with a detail.

import { Code, ConnectError } from "@connectrpc/connect";
import { describe, expect, test } from "vitest";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../src/gen/raftnode/common_pb.js";
import {
  ERROR_TABLE,
  errorDetail,
  fromConnectError,
  NO_LEADER,
  toConnectError,
} from "../../src/protocol/connect-errors.js";
import { ServiceError } from "../../src/raft/routing/errors.js";
import { RaftNodeError } from "../../src/raft/runtime/errors.js";
import {
  type ErrorReason,
  isKnownReason,
  type RaftNodeErrorCode,
  SERVICE_REASONS,
} from "../../src/raft/runtime/outcomes.js";

const LEADER = { leaderId: 3n, leaderAddress: "127.0.0.1:7003" };

test("notLeader advises a delay only while no leader is known", () => {
  const error = toConnectError(new RaftNodeError("notLeader", ""), "read", NO_LEADER);
  expect(errorDetail(error)?.retryAfterMs).toBe(250);
});

/** The retry delays that docs/reference/errors.md lists. */
const WAITS_MS: Readonly<Partial<Record<ErrorReason, number>>> = {
  proposalDropped: 50,
  readDropped: 50,
  inboxFull: 100,
  noLeader: 250,
  noSpace: 5_000,
};

describe("the error that a client receives", () => {
  test.each(Object.keys(ERROR_TABLE).filter((reason) => reason !== "internal"))(
    "%s carries its reason, its outcome, the leader and the retry advice",
    (reason) => {
      if (!isKnownReason(reason) || reason === "internal") throw new Error("not in the table");
      const known = SERVICE_REASONS.find((name) => name === reason);
      const thrown =
        known === undefined
          ? new RaftNodeError(reason as RaftNodeErrorCode, "the message")
          : new ServiceError(known, "the message");
      const error = toConnectError(thrown, "write", LEADER);
      expect(error.code).toBe(ERROR_TABLE[reason].code);
      expect(error.rawMessage).toBe(thrown.message);
      expect(errorDetail(error)).toMatchObject({
        reason,
        leaderId: 3n,
        leaderAddress: "127.0.0.1:7003",
        outcome: ERROR_TABLE[reason].outcome,
        retryAfterMs: WAITS_MS[reason] ?? 0,
      });
    },
  );

  test.each(["deadlineExceeded", "aborted", "nodeStopped"] as const)(
    "%s reports that nothing was applied when that is certain",
    (code) => {
      const thrown = new RaftNodeError(code, "not proposed yet", { mayBeApplied: false });
      const error = toConnectError(thrown, "write", LEADER);
      expect(errorDetail(error)?.outcome).toBe(ErrorDetail_Outcome.NOT_APPLIED);
      expect(fromConnectError(error)).toMatchObject({ code, mayBeApplied: false });
    },
  );

  test("has no outcome for a read", () => {
    const error = toConnectError(new RaftNodeError("deadlineExceeded", "late"), "read", LEADER);
    expect(errorDetail(error)?.outcome).toBe(ErrorDetail_Outcome.UNSPECIFIED);
  });

  test("is internal for an unexpected error, and includes its message", () => {
    const error = toConnectError(new TypeError("x is not a function"), "write", NO_LEADER);
    expect(error.code).toBe(Code.Internal);
    expect(error.rawMessage).toBe("internal error: x is not a function");
    expect(errorDetail(error)).toMatchObject({
      reason: "internal",
      leaderId: 0n,
      leaderAddress: "",
    });
  });

  test("is another node's error without the protocol headers of its response", () => {
    const peerError = new ConnectError("refused", Code.FailedPrecondition, { "content-length": "309" }, [
      {
        desc: ErrorDetailSchema,
        value: { reason: "membershipRefused", outcome: ErrorDetail_Outcome.NOT_APPLIED },
      },
    ]);
    const error = toConnectError(peerError, "write", LEADER);
    expect([error.rawMessage, error.code]).toEqual(["refused", Code.FailedPrecondition]);
    expect([...error.metadata.keys()]).toEqual([]);
    expect(errorDetail(error)).toMatchObject({ reason: "membershipRefused", leaderId: 0n });
  });
});

test("converts back to a RaftNodeError that says whether the write may be applied", () => {
  const others = { shuttingDown: "nodeStopped", unauthenticated: "noLeader", permissionDenied: "noLeader" };
  const runtime = Object.keys(ERROR_TABLE).filter(
    (reason) => reason !== "internal" && !SERVICE_REASONS.some((name) => name === reason),
  );
  const codes = new Map([...runtime.map((reason) => [reason, reason] as const), ...Object.entries(others)]);
  const { APPLIED, UNKNOWN } = ErrorDetail_Outcome;
  for (const [reason, { code, outcome }] of Object.entries(ERROR_TABLE)) {
    for (const leaderId of [0n, 3n]) {
      const value = { reason, outcome, leaderId };
      const given = new ConnectError("the message", code, undefined, [{ desc: ErrorDetailSchema, value }]);
      const converted = fromConnectError(given);
      expect(converted, reason).toMatchObject({
        name: "RaftNodeError",
        message: "the message",
        leaderHint: leaderId || undefined,
        outcome: { [APPLIED]: "applied", [UNKNOWN]: "unknown" }[Number(outcome)] ?? "notApplied",
        mayBeApplied: outcome === UNKNOWN || outcome === APPLIED,
        ...(codes.has(reason) && { code: codes.get(reason) }),
      });
    }
  }
  const foreign = new ConnectError("from a proxy", Code.Unavailable);
  expect(fromConnectError(foreign)).toBeUndefined();
});
