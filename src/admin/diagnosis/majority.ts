// Counts the voters of a group. During joint consensus, it needs a majority of the new voters and one of the former voters.

import type { Membership } from "../../gen/raftnode/metrics_pb.js";

export interface Voters {
  readonly voters: readonly bigint[];
  /** The former voters. Empty except during joint consensus. */
  readonly votersOutgoing: readonly bigint[];
}

export interface VoterCount {
  readonly total: number;
  readonly available: number;
  readonly needed: number;
  /** How many more voters may fail. Negative without a majority. */
  readonly spare: number;
  /** Says which voters were counted during joint consensus, as the end of a sentence. Otherwise empty. */
  readonly note: string;
}

export function votersOf({ members, votersIncoming, votersOutgoing }: Membership): Voters {
  if (votersOutgoing.length > 0) return { voters: votersIncoming, votersOutgoing };
  return { voters: members.filter(({ learner }) => !learner).map(({ id }) => id), votersOutgoing };
}

export function allVoters({ voters, votersOutgoing }: Voters): bigint[] {
  return [...new Set([...voters, ...votersOutgoing])];
}

/** During joint consensus, returns the count of the half that has fewer voters to spare. */
export function countVoters({ voters, votersOutgoing }: Voters, available: readonly bigint[]): VoterCount {
  if (votersOutgoing.length === 0) return count(voters, available, "");
  const incoming = count(voters, available, " (the new voters of an unfinished membership change)");
  const outgoing = count(
    votersOutgoing,
    available,
    " (the former voters of an unfinished membership change)",
  );
  return outgoing.spare < incoming.spare ? outgoing : incoming;
}

/** Says what follows for writes if a majority runs, but its ready voters have none to spare. */
export function riskOf(spare: number): string {
  return spare < 0
    ? "writes may have to wait for voters that are not ready"
    : "the next failure stops all writes";
}

function count(voters: readonly bigint[], availableIds: readonly bigint[], note: string): VoterCount {
  const available = voters.filter((id) => availableIds.includes(id)).length;
  const needed = Math.floor(voters.length / 2) + 1;
  return { total: voters.length, available, needed, spare: available - needed, note };
}
