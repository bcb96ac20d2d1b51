// Finds multi-group processes that do not respond, or that run at another address than their groups name.

import { type ProcessReport, ProcessState } from "../../gen/raftnode/host_pb.js";
import { type Remedy, remedy } from "../../raft/remedies/remedy.js";
import { isSameAddress } from "../../util/same-address.js";
import { remedyForEndpoints, remedyForRefusal } from "./endpoint-remedy.js";
import { allRespond, countOf, type Finding, ok, problem, warning } from "./finding.js";
import { type GroupView, type HostFacts, hasMajority, named } from "./group-view.js";
import { isMajorityInPlace, type Presence, remedyForMajority } from "./lost-majority.js";
import { allVoters } from "./majority.js";

/** A group, with the address that it has for a process. */
interface Naming {
  readonly id: bigint;
  readonly address: string;
}

/**
 * Leaves out the processes that were removed, have stopped, and are in no group. A process still reports on them if it has an
 * outdated replica, and one of group 0 cannot be deleted.
 */
export function currentProcesses(
  { processes, directory }: HostFacts,
  views: readonly GroupView[],
): ProcessReport[] {
  const removed = directory?.entries.filter(({ state }) => state === ProcessState.REMOVED) ?? [];
  const members = new Set(views.flatMap((view) => [...allVoters(view), ...view.members.map(({ id }) => id)]));
  const hasLeft = (id: bigint): boolean => !members.has(id) && removed.some((entry) => entry.id === id);
  return processes.filter(({ id, metrics }) => metrics !== undefined || !hasLeft(id));
}

export function presenceOf(processes: readonly ProcessReport[], views: readonly GroupView[]): Presence {
  const moved = new Map<bigint, string>();
  for (const process of processes) {
    if (process.advertisedAddress !== "") moved.set(process.id, process.advertisedAddress);
    else if (outdatedGroups(process, views).length > 0) moved.set(process.id, process.address);
  }
  const known = processes.filter(({ id }) => id !== 0n);
  const running = known.flatMap(({ id, metrics }) => (metrics !== undefined || moved.has(id) ? id : []));
  const silent = known.map(({ id }) => id).filter((id) => !running.includes(id));
  const hidden = silent.filter((id) => known.some(({ metrics }) => metrics?.oneWayPeers.includes(id)));
  return { moved, running, silent, hidden };
}

export function checkProcesses(processes: readonly ProcessReport[], views: readonly GroupView[]): Finding[] {
  const presence = presenceOf(processes, views);
  const isStuck = views.some(
    (view) => view.leaderId === 0n && view.voters.length > 0 && !isMajorityInPlace(view, presence),
  );
  const voters = new Set(views.flatMap((view) => view.voters));
  const update = (id: bigint, address: string): Remedy =>
    isStuck
      ? remedyForMajority(presence)
      : remedy("updateAddress", id, address, voters.size === 1 && voters.has(id));
  const silent = processes
    .filter(({ metrics }) => metrics === undefined)
    .map(({ id, address, problem: why, advertisedAddress }) => {
      if (id === 0n)
        return warning(
          "reachable",
          address,
          "no response, and no group has a member there",
          remedyForEndpoints({ why }),
        );
      if (advertisedAddress !== "") {
        const says = `it calls from ${advertisedAddress}, but its groups name ${address}, where it does not respond`;
        return problem("address", `node ${id}`, says, update(id, advertisedAddress));
      }
      const members = views.filter((view) => allVoters(view).includes(id)).length;
      const effect = `; ${countOf(members, "group")} lack${members === 1 ? "s" : ""} a voter`;
      const says = `no response: ${why}${members === 0 ? "" : effect}`;
      const advice = presence.hidden?.includes(id)
        ? remedy("reachMembers")
        : remedy("startNode", id, !isStuck && views.every(hasMajority));
      return problem("reachable", `node ${id}`, says, remedyForRefusal({ why }) ?? advice);
    });
  const moved = processes.flatMap((process) => {
    const { id, address } = process;
    const outdated = outdatedGroups(process, views);
    const says = `node ${id} runs at ${address}, but the membership names ${outdated[0]?.address}`;
    return outdated.length === 0 ? [] : problem("address", named(outdated), says, update(id, address));
  });
  return [
    ...(silent.length > 0 ? silent : [ok("reachable", "cluster", allRespond(processes.length, "node"))]),
    ...moved,
  ];
}

/** Returns the groups that still name the old address of a process that responds. */
function outdatedGroups(
  { id, address, metrics, problem: ofPeers }: ProcessReport,
  views: readonly GroupView[],
): Naming[] {
  if (metrics === undefined) return [];
  const naming = views.flatMap(({ id: group, members }) =>
    members.filter((member) => member.id === id).map((member) => ({ id: group, address: member.address })),
  );
  const outdated = naming.filter((group) => !isSameAddress(group.address, address));
  if (outdated.length === 0 || outdated.length < naming.length || ofPeers !== "") return outdated;
  // All groups may use a different address for the process than this client does, as long as their leaders reach it there.
  const isReached = views.some(({ reports }) =>
    reports.some(({ processId, leaderId }) => processId === id && leaderId !== 0n),
  );
  return isReached ? [] : outdated;
}
