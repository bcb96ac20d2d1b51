// Gets a replica past an entry in front of which it waits, without an operator. If the leader has applied the entry, the replica
// fetches its state. If no member can apply it, they skip it together.

import { EntryStanding, SkipEntryStepRequest_Step as Step } from "../../../gen/raftnode/admin_pb.js";
import type { LogIndex } from "../../../raft/core/types.js";
import { type Backoff, fullBackoffMs } from "../../../util/backoff.js";
import type { Clock } from "../../../util/clock.js";
import { delay } from "../../../util/delay.js";
import type { Logger } from "../../../util/logger.js";
import {
  askMembers,
  hasLeaderApplied,
  idsWith,
  type Round,
  type SkippingMember,
} from "../../services/skip-entry.js";
import type { PoisonGuard } from "./poison-guard.js";

/** Followers give the leader this long. They must be able to finish alone, because a group that waits may have no leader. */
const CHECK_MS = 2_000;
/** The followers reach the entry a moment after the leader. */
const LEADER_BACKOFF: Backoff = { firstMs: 2, longestMs: CHECK_MS };
const WARN_AFTER_MS = 10_000;

export interface HeldEntryParts extends SkippingMember {
  readonly replica: SkippingMember["replica"] & Pick<PoisonGuard, "awaitsOperator" | "cannotApply">;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** Never rejects. @param released aborts when the replica no longer waits */
export async function passHeldEntry(
  parts: HeldEntryParts,
  index: LogIndex,
  released: AbortSignal,
): Promise<void> {
  const { node, replica, clock, logger } = parts;
  let warnAtMs = clock.nowMs() + WARN_AFTER_MS;
  for (let attempts = 0; ; attempts += 1) {
    await delay(
      clock,
      node.leaderId === node.id ? fullBackoffMs(LEADER_BACKOFF, attempts) : CHECK_MS,
      released,
    );
    if (released.aborted) return;
    if (replica.awaitsOperator(index)) continue;
    const obstacles = replica.cannotApply(index) ? await skipIfProven(parts, index) : [];
    const isHeld = (): boolean =>
      replica.standingOf(index).standing !== EntryStanding.SKIPPED && !released.aborted;
    if (isHeld() && (await hasLeaderApplied(parts, index))) {
      // It is refused while an earlier request is pending, and without a leader. The next attempt tries again.
      if (isHeld()) await node.requestSnapshot().catch(() => {});
    } else if (obstacles.length > 0 && clock.nowMs() >= warnAtMs) {
      warnAtMs = Number.POSITIVE_INFINITY;
      logger.warn(
        { index, needsAction: true },
        `entry ${index} is skipped only when every member confirms that it cannot apply it (${obstacles.join("; ")}): start the nodes that are down, and run doctor`,
      );
    }
  }
}

/** Returns what prevents the skip. */
async function skipIfProven(parts: SkippingMember, index: LogIndex): Promise<string[]> {
  const { id, membership } = parts.node;
  const { command } = parts.replica.standingOf(index);
  const request = { index, command, reason: "no replica can apply it", automatic: true };
  const ask = (step: Step): Promise<Round> =>
    askMembers(parts, membership, { ...request, step }, { name: `node ${id}`, headers: {} });
  for (const step of [Step.CHECK, Step.PROMISE]) {
    const round = await ask(step);
    if (idsWith(round, EntryStanding.SKIPPED).length > 0) break;
    const obstacles = obstaclesIn(round, membership.index);
    if (obstacles.length > 0) return obstacles;
  }
  await ask(Step.SKIP);
  return [];
}

function obstaclesIn({ responses, problems }: Round, membershipIndex: LogIndex): string[] {
  const obstacles = [...problems];
  for (const [id, response] of responses) {
    if (!response.cannotApply) obstacles.push(`node ${id} may apply it, or may have applied it`);
    else if (response.membershipIndex > membershipIndex) obstacles.push(`node ${id} knows other members`);
  }
  return obstacles;
}
