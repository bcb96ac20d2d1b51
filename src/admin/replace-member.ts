// Replaces a member without losing a voter in between: adds the new node as a learner, promotes it, and then removes the old one.
// Each step starts from the current members, so repeating an interrupted replacement completes it. It also runs in the browser.

import { isSameAddress } from "../util/same-address.js";

export interface GroupMember {
  readonly id: bigint;
  readonly address: string;
  readonly learner: boolean;
}

export interface GroupMembers {
  readonly members: readonly GroupMember[];
  readonly index: bigint;
  readonly joint: boolean;
}

/** The calls that change the members of one group. */
export interface MemberAdmin {
  /** Returns the leader and its membership. Another node may lack the latest change. */
  leader(): Promise<{ readonly id: bigint; readonly membership: GroupMembers }>;
  addLearner(id: bigint, address: string): Promise<GroupMembers>;
  changeMembership(members: readonly GroupMember[]): Promise<GroupMembers>;
  promote(id: bigint): Promise<GroupMembers>;
  /** Transfers leadership to the voter that the leader finds most up to date, and resolves with its id. */
  transfer(): Promise<bigint>;
  remove(id: bigint): Promise<GroupMembers>;
  /** Returns the message of an error with the reason `membershipRefused`, and undefined for any other. */
  refusalOf(error: unknown): string | undefined;
}

export interface Replacement {
  readonly oldId: bigint;
  readonly newId: bigint;
  readonly address: string;
  /** How long the new node may take to catch up. */
  readonly waitMs: number;
  /** True if the old node may host other groups and keep running. */
  readonly isOneOfManyGroups?: boolean;
}

export interface ReplaceObserver {
  /** Reports a completed step, as a sentence without a full stop. */
  done(step: string): void;
  /** Reports why the new node cannot be promoted yet. It may throw to cancel the replacement. */
  waiting(reason: string): void;
}

/** A replacement that is impossible, or whose new node did not catch up. */
export class ReplaceError extends Error {
  override readonly name = "ReplaceError";

  constructor(
    readonly reason: "sameNode" | "failed" | "learnerLags",
    message: string,
    options?: ErrorOptions,
  ) {
    super(message, options);
  }
}

const MIN_POLL_MS = 250;
const MAX_POLL_MS = 2_000;
const NEW_ID = "choose an id that was never used in this cluster";

/**
 * Runs a replacement, and resolves with the new membership.
 * @throws ReplaceError, or the error of a call
 */
export async function replaceMember(
  admin: MemberAdmin,
  replacement: Replacement,
  observer: ReplaceObserver,
): Promise<GroupMembers> {
  const { oldId, newId, address } = replacement;
  // The node would count as an already promoted new node, and then be removed as the old one.
  if (newId === oldId)
    throw new ReplaceError("sameNode", `node ${oldId} cannot be replaced by itself: ${NEW_ID}`);
  let { membership } = await admin.leader();
  const successor = membership.members.find(({ id }) => id === newId);
  if (successor === undefined) {
    const old = membership.members.find(({ id }) => id === oldId);
    if (old === undefined)
      throw new ReplaceError("failed", `node ${oldId} is not a member: there is nothing to replace`);
    if (isSameAddress(old.address, address)) {
      // Two members cannot share an address, and the old node cannot be running, so remove it in the same change.
      const others = membership.members.filter(({ id }) => id !== oldId);
      await admin.changeMembership([...others, { id: newId, address, learner: true }]);
      observer.done(`node ${newId} is a learner at ${address}, where node ${oldId} was, which is removed`);
    } else {
      await admin.addLearner(newId, address);
      observer.done(`node ${newId} is added as a learner at ${address}`);
    }
  } else if (!isSameAddress(successor.address, address)) {
    throw new ReplaceError("failed", `node ${newId} is already a member, at ${successor.address}: ${NEW_ID}`);
  }
  const wasMember = membership.members.some(({ id }) => id === oldId);
  if (successor?.learner !== false) {
    membership = await promoteWhenReady(admin, replacement, observer);
    observer.done(`node ${newId} has caught up and is a voter`);
  }
  // A repeated replacement cannot be told from one with a mistyped id.
  if (!wasMember) observer.done(`node ${oldId} is not a member: it was removed before, or the id is wrong`);
  if (membership.members.every(({ id }) => id !== oldId)) return membership;
  if ((await admin.leader()).id === oldId) {
    // The new node has the log, but may be far from having applied it.
    const leaderId = await admin.transfer();
    observer.done(`leadership was transferred from node ${oldId} to node ${leaderId}`);
  }
  membership = await admin.remove(oldId);
  observer.done(
    `node ${oldId} is removed${replacement.isOneOfManyGroups === true ? " from this group" : ": stop it, and never start it again"}`,
  );
  return membership;
}

/**
 * Retries the promotion until `waitMs` has passed. The leader rejects it while the learner lags, so trying is the most reliable
 * check.
 */
export async function promoteWhenReady(
  admin: MemberAdmin,
  { newId, waitMs }: Pick<Replacement, "newId" | "waitMs">,
  observer: Pick<ReplaceObserver, "waiting">,
): Promise<GroupMembers> {
  const startedMs = performance.now();
  for (;;) {
    try {
      return await admin.promote(newId);
    } catch (error) {
      const refusal = admin.refusalOf(error);
      if (refusal === undefined) throw error;
      observer.waiting(refusal);
      const waitedMs = performance.now() - startedMs;
      if (waitedMs >= waitMs) {
        throw new ReplaceError(
          "learnerLags",
          `node ${newId} did not catch up within ${waitMs} ms (${refusal}); it stays a learner, and nothing was removed: repeat this command to continue`,
          { cause: error },
        );
      }
      // Many learners may wait at once, and a leader that is slow should not be kept busy with refusing them.
      const pauseMs = Math.min(Math.max(MIN_POLL_MS, waitedMs / 4), MAX_POLL_MS);
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
  }
}
