// Queries the nodes for `doctor` a second time if a replica is behind, to tell one that lags from one that keeps up with writes.

import type { HostFacts } from "../../admin/diagnosis/group-view.js";
import {
  commitsOf,
  needsSecondLook,
  type ReplicaProgress,
  SECOND_LOOK_MS,
} from "../../admin/diagnosis/lag.js";
import { hasResponded, type NodeResult } from "../../admin/diagnosis/node-result.js";
import type { GroupId, LogIndex } from "../../raft/core/types.js";
import type { Clock } from "../../util/clock.js";
import { delay } from "../../util/delay.js";

/** The responses of nodes with one group, or of nodes with many. */
export type Responses = readonly NodeResult[] | HostFacts;

export interface Look {
  readonly responses: Responses;
  /** The commit index of each group at the first look. Empty if there was no second. */
  readonly earlierCommits: ReadonlyMap<GroupId, LogIndex>;
}

export async function lookTwiceIfBehind(query: () => Promise<Responses>, clock: Clock): Promise<Look> {
  const responses = await query();
  const replicas = progressOf(responses);
  if (!needsSecondLook(replicas)) return { responses, earlierCommits: new Map() };
  await delay(clock, SECOND_LOOK_MS);
  return { responses: await query(), earlierCommits: commitsOf(replicas) };
}

/** Leaves out the replicas that follow no leader or have another history, which other checks report. */
function progressOf(responses: Responses): ReplicaProgress[] {
  const reports =
    "groups" in responses
      ? responses.groups
      : responses.filter(hasResponded).map(({ metrics }) => ({ ...metrics, id: 0n }));
  return reports
    .filter(({ leaderId, agreement }) => leaderId !== 0n && agreement?.forked !== true)
    .map(({ id: group, commit, applied }) => ({ group, commit, applied }));
}
