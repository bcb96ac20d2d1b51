// How a leader changes the membership for a caller: checks the change, transfers leadership first if it is to lose its
// vote, and proposes the change.

import type { NodeId } from "../../core/types.js";
import { RaftNodeError } from "../errors.js";
import { notLeader } from "../requests/request-errors.js";
import { mostUpToDate, transferLeadership } from "../requests/transfer.js";
import type { Runtime } from "../runtime.js";
import { isVoter, type Membership } from "./membership.js";
import {
  checkMembershipChange,
  encodeMembershipChange,
  type MembershipChange,
  type MembershipOptions,
  votersAfter,
} from "./membership-change.js";

type OptionsWithDeadline = MembershipOptions & { readonly deadlineMs: number };

/** @throws as `RaftNode.changeMembership` */
export async function changeMembership(
  runtime: Runtime,
  change: MembershipChange,
  options: MembershipOptions | undefined,
): Promise<Membership> {
  checkChange(runtime, change, options);
  const begunMs = runtime.clock.nowMs();
  await knowEarlierChanges(runtime, options);
  if (options?.handOver === true) {
    const voters = votersAfter(change, checkChange(runtime, change, options));
    await transferBeforeRemoval(runtime, voters, remaining(runtime, options, begunMs));
  }
  // After the last wait: a member may have fallen silent meanwhile, which is why handovers fail.
  const membership = checkChange(runtime, change, options);
  const { requests, settings } = runtime;
  // 16 random bytes: no two requests have the same.
  const requestId = Uint8Array.from({ length: 16 }, () => settings.randomInt(0, 256));
  const encoded = encodeMembershipChange(change, membership, requestId);
  return requests.confChanges.submit(encoded, true, remaining(runtime, options, begunMs));
}

/** Changes what is missing; when nothing is, answers with the membership as it is. */
export async function changeWhatIsMissing(
  runtime: Runtime,
  missing: (membership: Membership) => MembershipChange,
  options: MembershipOptions | undefined,
): Promise<Membership> {
  const begunMs = runtime.requireLeading().clock.nowMs();
  await knowEarlierChanges(runtime, options);
  const { membership } = runtime.requireLeading().peers;
  const steps = missing(membership);
  return steps.length === 0
    ? membership
    : changeMembership(runtime, steps, remaining(runtime, options, begunMs));
}

/** A new leader cannot know whether another change is under way before it has applied an entry of its own term. */
async function knowEarlierChanges(runtime: Runtime, options: MembershipOptions | undefined): Promise<void> {
  if (!runtime.hasAppliedInTerm()) await runtime.requests.reads.submit(options);
}

/** The membership that the change was checked against. @throws RaftNodeError `membershipRefused`, `notLeader` */
function checkChange(
  runtime: Runtime,
  change: MembershipChange,
  options: MembershipOptions | undefined,
): Membership {
  const { peers, settings } = runtime.requireLeading();
  const { membership } = peers;
  const { progress = [], lastIndex } = runtime.coreStatus();
  checkMembershipChange(change, {
    membership,
    progress,
    lastIndex,
    isActive: (id) => peers.isActive(id),
    addressProblem: (address) => runtime.addressProblem(address),
    maxLagEntries: settings.limits.maxPromoteLagEntries,
    force: options?.force === true,
  });
  return membership;
}

/** @throws RaftNodeError `notLeader` when another of these voters leads now */
async function transferBeforeRemoval(
  runtime: Runtime,
  voters: ReadonlySet<NodeId>,
  options: OptionsWithDeadline,
): Promise<void> {
  const { peers, logger, settings } = runtime;
  const { id: self } = runtime.options;
  if (voters.has(self)) return;
  const { progress = [], firstIndex } = runtime.coreStatus();
  const candidates = progress.filter(
    ({ id }) => voters.has(id) && isVoter(peers.membership, id) && peers.isActive(id),
  );
  const successor = mostUpToDate({ progress: candidates, firstIndex }, self, peers);
  if (successor === undefined) return;
  try {
    const deadlineMs = Math.min(options.deadlineMs, settings.electionTimeoutMs);
    await transferLeadership(runtime, successor, { ...options, deadlineMs });
  } catch (error) {
    logger.warn({ error }, "leadership was not transferred before this node leaves the group");
  }
  if (!runtime.isLeader) throw notLeader(runtime.leaderId);
}

/**
 * The options of a call that began then, with what is left of its deadline.
 * @throws RaftNodeError `deadlineExceeded`: nothing is left
 */
function remaining(
  { clock, settings }: Runtime,
  options: MembershipOptions = {},
  begunMs: number,
): OptionsWithDeadline {
  const { deadlineMs = settings.limits.defaultDeadlineMs } = options;
  // One that is none is refused by name.
  if (!(deadlineMs > 0)) return { ...options, deadlineMs };
  const remainingMs = deadlineMs - (clock.nowMs() - begunMs);
  if (remainingMs > 0) return { ...options, deadlineMs: remainingMs };
  throw new RaftNodeError("deadlineExceeded", "the deadline passed; the change was not proposed", {
    mayBeApplied: false,
  });
}
