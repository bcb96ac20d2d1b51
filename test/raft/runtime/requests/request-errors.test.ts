// Tests what a caller can conclude from each error code, and from each reason for which the core drops a request.

import { expect, test } from "vitest";
import type { DropReason } from "../../../../src/raft/core/types.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import type { RaftNodeErrorCode } from "../../../../src/raft/runtime/outcomes.js";
import { proposalDropped } from "../../../../src/raft/runtime/requests/request-errors.js";

const MAY_BE_APPLIED: Readonly<Record<RaftNodeErrorCode, boolean>> = {
  outcomeUnknown: true,
  deadlineExceeded: true,
  aborted: true,
  nodeStopped: true,
  notLeader: false,
  proposalDropped: false,
  inboxFull: false,
  noSpace: false,
  tooLarge: false,
  invalidArgument: false,
  membershipRefused: false,
  notMember: false,
  noLeader: false,
  readDropped: false,
};

test.each(Object.keys(MAY_BE_APPLIED) as RaftNodeErrorCode[])(
  "%s has a default for mayBeApplied that can be overridden",
  (code) => {
    const usually = MAY_BE_APPLIED[code];
    expect(new RaftNodeError(code, "").mayBeApplied).toBe(usually);
    expect(new RaftNodeError(code, "", { mayBeApplied: !usually }).mayBeApplied).toBe(!usually);
  },
);

const DROPPED: Readonly<Record<DropReason, readonly [RaftNodeErrorCode, string]>> = {
  noLeader: ["notLeader", "node 3 leads"],
  forwardingDisabled: ["notLeader", "node 3 leads"],
  malformedConfChange: ["invalidArgument", "not an encoded ConfChangeV2"],
  notMember: ["proposalDropped", "no longer a member"],
  transferInProgress: ["proposalDropped", "leadership is being transferred"],
  uncommittedLimit: ["proposalDropped", "limit of uncommitted entries"],
  readLimit: ["proposalDropped", "too many reads"],
  pendingConfChange: ["proposalDropped", "a membership change has to be applied first"],
  jointMismatch: ["proposalDropped", "Raft rejected the request: jointMismatch"],
  invalidMessage: ["proposalDropped", "Raft rejected the request: invalidMessage"],
  notAVoter: ["proposalDropped", "Raft rejected the request: notAVoter"],
  localMessage: ["proposalDropped", "localMessage"],
  unknownPeer: ["proposalDropped", "unknownPeer"],
  notPromotable: ["proposalDropped", "notPromotable"],
  requestSnapshotDropped: ["proposalDropped", "requestSnapshotDropped"],
};

test.each(Object.keys(DROPPED) as DropReason[])(
  "the drop reason %s maps to an error with mayBeApplied false",
  (reason) => {
    const [code, words] = DROPPED[reason];
    expect(proposalDropped(reason, 3n)).toMatchObject({
      code,
      message: expect.stringContaining(words),
      mayBeApplied: false,
      leaderHint: code === "notLeader" ? 3n : undefined,
      reason: code === "proposalDropped" ? reason : undefined,
    });
  },
);
