// Decides whether the nodes that do not respond may have groups that no other node knows, and that a backup therefore lacks.

import { GroupState, ProcessState } from "../../../gen/raftnode/host_pb.js";
import type { NodeId } from "../../../raft/core/types.js";
import { remedy } from "../../../raft/remedies/remedy.js";
import type { HostSurvey } from "../../diagnosis/check-placement.js";
import { refusal } from "../backup-error.js";

/** The nodes that did not respond to one survey. */
export interface SilentNodes {
  /** The known processes that did not respond. */
  readonly unreachable: readonly NodeId[];
  /** The endpoints that did not respond, and that no known process has. */
  readonly unreachableEndpoints: readonly string[];
  /** Whether they could be all the voters of a group. */
  readonly mayHideGroup: boolean;
}

export function silentIn(survey: HostSurvey): SilentNodes {
  const { processes, groups, directory } = survey;
  const silent = processes.filter(({ metrics }) => metrics === undefined);
  const running = groups.filter(({ state, voters }) => state === GroupState.RUNNING && voters.length > 0);
  const summaryOf = (id: NodeId) => directory?.groupSummaries.find(({ node }) => node === id);
  // Nobody has asked the members that the endpoint does not know, as through a tunnel, or that only a silent node knows.
  const unasked = new Set([
    ...running.flatMap(({ voters, learners }) => [...voters, ...learners]),
    ...silent.flatMap(
      ({ id }) => summaryOf(id)?.members.filter((member) => !isRemoved(member, directory)) ?? [],
    ),
  ]);
  for (const { id } of processes) unasked.delete(id);
  const ids = [...silent.map(({ id }) => id), ...unasked];
  // A node that has published nothing yet is taken to have groups like the visible ones.
  const visible = new Set(running.map(({ voters }) => voters.length));
  const fewestVisible = visible.size === 0 ? 1 : Math.min(...visible);
  return {
    unreachable: ids.filter((id) => id !== 0n),
    unreachableEndpoints: silent.flatMap(({ id, address }) => (id === 0n ? address : [])),
    mayHideGroup: ids.some((id) => (summaryOf(id)?.fewestVoters || fewestVisible) <= ids.length),
  };
}

function isRemoved(node: NodeId, directory: HostSurvey["directory"]): boolean {
  return directory?.entries.some(({ id, state }) => id === node && state === ProcessState.REMOVED) === true;
}

export function namesOf({ unreachable, unreachableEndpoints }: Omit<SilentNodes, "mayHideGroup">): string {
  return [...unreachable.flatMap((id) => (id === 0n ? [] : `node ${id}`)), ...unreachableEndpoints].join(
    ", ",
  );
}

/** Call it when the backup is saved, because the other groups are still worth having. @throws BackupError `incomplete` */
export function requireNoneHidden(target: string, silent: SilentNodes): void {
  if (!silent.mayHideGroup) return;
  const problem = `${target} was saved, but may lack whole groups, because there was no response from ${namesOf(silent)}`;
  throw refusal("incomplete", problem, remedy("hiddenGroups"));
}
