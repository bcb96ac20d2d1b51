// Gives a group's preferred leader a head start in elections. This spreads leaders evenly from the first election on, and reduces
// split votes.

import { DEFAULT_CONFIG } from "../../core/config.js";
import { defined } from "../../core/defined.js";
import type { RaftOptions } from "../../node/options.js";

/** Long enough to win an election. */
const HEAD_START_TICKS = 3;

/** Sets the election timeout range, unless the application has configured one. */
export function electionTicks(raft: RaftOptions = {}, isPreferredLeader: boolean): RaftOptions {
  if (raft.minElectionTick !== undefined || raft.maxElectionTick !== undefined) return raft;
  const { electionTick } = { ...DEFAULT_CONFIG, ...defined(raft) };
  const others = electionTick + HEAD_START_TICKS;
  return isPreferredLeader
    ? { ...raft, minElectionTick: electionTick, maxElectionTick: others }
    : {
        ...raft,
        minElectionTick: others,
        maxElectionTick: others + Math.max(Math.ceil(electionTick / 2), HEAD_START_TICKS),
      };
}
