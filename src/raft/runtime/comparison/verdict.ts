// Decides from the members' digests at one index which of them agree.

import type { StateDigest } from "../../../gen/records/raft_pb.js";
import { type LogIndex, type NodeId, sortedIds } from "../../core/types.js";

/** The result of a comparison of states. A member in neither list did not take part, or had nobody to compare with. */
export interface StateComparison {
  /** The last log entry that the compared states contained. */
  readonly index: LogIndex;
  /** The members with equal states, if they include a majority of the voters. Otherwise empty. */
  readonly majority: readonly NodeId[];
  /** The members that differ from the majority or, if there is none, from another member. */
  readonly differing: readonly NodeId[];
}

export function judge(
  index: LogIndex,
  digests: ReadonlyMap<NodeId, StateDigest>,
  isMajority: (ids: ReadonlySet<NodeId>) => boolean,
): StateComparison {
  const all = [...digests.values()];
  const membersWith = (test: (digest: StateDigest) => boolean): readonly NodeId[] =>
    sortedIds([...digests].filter(([, digest]) => test(digest)).map(([id]) => id));
  for (const { format, sum } of all) {
    const majority = membersWith((digest) => digest.format === format && digest.sum === sum);
    if (!isMajority(new Set(majority))) continue;
    return { index, majority, differing: membersWith((digest) => conflicts(digest, { format, sum })) };
  }
  return { index, majority: [], differing: membersWith((own) => all.some((other) => conflicts(own, other))) };
}

function conflicts(a: StateDigest, b: Pick<StateDigest, "format" | "sum">): boolean {
  return a.format === b.format && a.sum !== b.sum;
}
