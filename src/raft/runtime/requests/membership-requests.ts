// Runs a membership change on the leader: checks it, optionally transfers leadership first if the leader would lose its vote, and
// proposes it.

import { plainOptions } from "../../core/plain-options.js";
import type { NodeId } from "../../core/types.js";
import type { CallOptions } from "../calls/calls.js";
import { RaftNodeError } from "../errors.js";
import { isVoter, type Membership } from "../membership/membership.js";
import {
  checkMembershipChange,
  encodeMembershipChange,
  type MembershipChange,
  type MembershipOptions,
  votersAfter,
} from "../membership/membership-change.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";
import type { NodeSettings } from "../resolve-options.js";
import { notLeader } from "./request-errors.js";
import type { Requests } from "./requests.js";
import { mostUpToDate, type TransferContext, transferLeadership } from "./transfer.js";

export interface MembershipRequestContext extends TransferContext, Pick<NodeContext, "clock" | "logger"> {
  readonly peers: TransferContext["peers"] & Pick<Peers, "predatesReturn">;
  readonly requests: Pick<Requests, "confChanges" | "reads" | "transfers">;
  readonly settings: Pick<NodeSettings, "electionTimeoutMs" | "limits" | "randomInt">;
  abortTransfer(to: NodeId): void;
  addressProblem(address: string): string | undefined;
  hasAppliedInTerm(): boolean;
  /** @throws RaftNodeError unless this node is running and is the leader */
  requireLeading(): this;
}

type OptionsWithDeadline = MembershipOptions & { readonly deadlineMs: number };

/** @throws the same errors as `RaftNode.changeMembership` */
export async function changeMembership(
  context: MembershipRequestContext,
  change: MembershipChange,
  options: MembershipOptions | undefined,
): Promise<Membership> {
  checkChange(context, change, options);
  const startedMs = context.clock.nowMs();
  await knowEarlierChanges(context, options);
  const voters = options?.handOver === true && votersAfter(change, checkChange(context, change, options));
  const hasFailed =
    voters && (await transferBeforeRemoval(context, voters, remaining(context, options, startedMs)));
  // Check again after the last wait. A member may have gone silent meanwhile, which is also why transfers fail.
  const membership = checkChange(context, change, options);
  if (hasFailed && options?.force !== true) requireOldMajority(context.peers, voters);
  const { requests, settings } = context;
  // 16 random bytes make the request unique.
  const requestId = Uint8Array.from({ length: 16 }, () => settings.randomInt(0, 256));
  const encoded = encodeMembershipChange(change, membership, requestId);
  return requests.confChanges.submit(encoded, true, remaining(context, options, startedMs));
}

/** Applies the steps that `missing` returns. If there are none, returns the current membership. */
export async function changeWhatIsMissing(
  context: MembershipRequestContext,
  missing: (membership: Membership) => MembershipChange,
  options: MembershipOptions | undefined,
): Promise<Membership> {
  const startedMs = context.requireLeading().clock.nowMs();
  await knowEarlierChanges(context, options);
  const { membership } = context.requireLeading().peers;
  const steps = missing(membership);
  return steps.length === 0
    ? membership
    : changeMembership(context, steps, remaining(context, options, startedMs));
}

/** Resolves once a majority has responded, and a change would be proposed without a further wait. */
export async function confirmMajority(
  context: MembershipRequestContext,
  options: CallOptions,
): Promise<void> {
  const startedMs = context.requireLeading().clock.nowMs();
  await knowEarlierChanges(context, options);
  await context.requests.reads.confirmMajority(remaining(context, options, startedMs));
}

/** A new leader cannot know whether another change is pending until it has applied an entry of its own term. */
async function knowEarlierChanges(
  context: MembershipRequestContext,
  options: MembershipOptions | undefined,
): Promise<void> {
  if (!context.hasAppliedInTerm()) await context.requests.reads.submit(options);
}

/**
 * Checks the change and returns the membership that it was checked against.
 * @throws RaftNodeError `membershipRefused`, `notLeader`
 */
function checkChange(
  context: MembershipRequestContext,
  change: MembershipChange,
  options: MembershipOptions | undefined,
): Membership {
  const { peers, settings } = context.requireLeading();
  const { membership } = peers;
  const { progress = [], lastIndex } = context.coreStatus();
  checkMembershipChange(change, {
    membership,
    progress: progress.filter(({ id, matched }) => !peers.predatesReturn(id, matched)),
    lastIndex,
    isActive: (id) => peers.isActive(id),
    addressProblem: (address) => context.addressProblem(address),
    maxLagEntries: settings.limits.maxPromoteLagEntries,
    force: options?.force === true,
  });
  return membership;
}

/**
 * Resolves with whether a transfer was needed, and has failed.
 * @throws RaftNodeError `notLeader` if leadership has moved to another of these voters
 */
async function transferBeforeRemoval(
  context: MembershipRequestContext,
  voters: ReadonlySet<NodeId>,
  options: OptionsWithDeadline,
): Promise<boolean> {
  const { peers, logger, settings } = context;
  const { id: self } = context.options;
  if (voters.has(self)) return false;
  const { progress = [], firstIndex } = context.coreStatus();
  const candidates = progress.filter(
    ({ id }) => voters.has(id) && isVoter(peers.membership, id) && peers.isActive(id),
  );
  const successor = mostUpToDate({ progress: candidates, firstIndex }, self, peers);
  if (successor !== undefined) {
    try {
      const deadlineMs = Math.min(options.deadlineMs, settings.electionTimeoutMs);
      await transferLeadership(context, successor, { ...plainOptions(options), deadlineMs });
    } catch (error) {
      // The proposal fails in the same way, and its error says that nothing was changed.
      if (error instanceof RaftNodeError && ["aborted", "invalidArgument"].includes(error.code)) return false;
      logger.warn({ error }, "leadership was not transferred before this node leaves the group");
      context.abortTransfer(successor);
    }
  }
  if (!context.isLeader) throw notLeader(context.leaderId);
  return true;
}

/**
 * A leader that removes itself may be switched off before another node knows the commit. The others then still need a majority of
 * the old voters for an election. If no old voter stays, none could have taken over, so a retry would never succeed.
 */
function requireOldMajority(peers: MembershipRequestContext["peers"], after: ReadonlySet<NodeId>): void {
  const before = peers.membership.voters;
  const staying = before.filter((id) => after.has(id));
  const responding = staying.filter((id) => peers.isActive(id));
  if (staying.length === 0 || 2 * responding.length > before.length) return;
  throw new RaftNodeError(
    "proposalDropped",
    `leadership was not transferred to a voter that stays (${staying.join(", ")}), and the group could be left ` +
      "without a leader; nothing was changed; retry when those voters respond and have caught up",
  );
}

/**
 * Returns `options` with the deadline reduced by the time since `startedMs`.
 * @throws RaftNodeError `deadlineExceeded` if no time is left
 */
function remaining(
  { clock, settings }: MembershipRequestContext,
  options: MembershipOptions = {},
  startedMs: number,
): OptionsWithDeadline {
  const { deadlineMs = settings.limits.defaultDeadlineMs } = options;
  // Pass an invalid deadline through, so that it is rejected with a specific error.
  if (!(deadlineMs > 0)) return { ...plainOptions(options), deadlineMs };
  const remainingMs = deadlineMs - (clock.nowMs() - startedMs);
  if (remainingMs > 0) return { ...plainOptions(options), deadlineMs: remainingMs };
  throw new RaftNodeError("deadlineExceeded", "the deadline passed; the change was not proposed", {
    outcome: "notApplied",
  });
}
