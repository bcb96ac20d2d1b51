// Chooses a group's preferred leader, and gives it a head start in elections. This spreads leaders evenly from the first election
// on, and reduces split votes.

import { CONFIG_NAMES, DEFAULT_CONFIG } from "../../raft/core/config.js";
import { defined } from "../../raft/core/defined.js";
import type { GroupId, NodeId } from "../../raft/core/types.js";
import type { RaftOptions } from "../../raft/runtime/options.js";

/**
 * Multipliers for the first, second and third choice, as fractions of 2^64 (the R3 sequence of M. Roberts). Their multiples are
 * evenly and independently distributed, whatever the distance between the ids.
 */
const STEPS = [0xd1b5_4a32_d192_ed03n, 0xabc9_8388_fb8f_ac03n, 0x8cb9_2ba7_2f3d_8dd7n];

/**
 * Returns the preferred leader of a group among the voters that may lead it, or undefined if there is none. While a process is
 * down, its groups are spread evenly over the others and no other group moves.
 */
export function preferredLeader(
  id: GroupId,
  voters: readonly NodeId[],
  mayLead: (id: NodeId) => boolean,
): NodeId | undefined {
  const left = [...voters];
  for (let choice = 0; left.length > 0; choice += 1) {
    const step = STEPS[Math.min(choice, STEPS.length - 1)] ?? 1n;
    const place = Number((BigInt.asUintN(64, id * step) * BigInt(left.length)) >> 64n);
    const [chosen] = left.splice(place, 1);
    if (chosen !== undefined && mayLead(chosen)) return chosen;
  }
  return undefined;
}

/** Long enough to win an election. */
const HEAD_START_TICKS = 3;

/** Sets the election timeout range, unless the application has configured one. */
export function electionTicks(raft: RaftOptions = {}, isPreferredLeader: boolean): RaftOptions {
  if (raft.minElectionTick !== undefined || raft.maxElectionTick !== undefined) return raft;
  const given = defined(raft, CONFIG_NAMES);
  const { electionTick } = { ...DEFAULT_CONFIG, ...given };
  const others = electionTick + HEAD_START_TICKS;
  return isPreferredLeader
    ? { ...given, minElectionTick: electionTick, maxElectionTick: others }
    : {
        ...given,
        minElectionTick: others,
        maxElectionTick: others + Math.max(Math.ceil(electionTick / 2), HEAD_START_TICKS),
      };
}
