// Diagnoses where the replicas of many groups are: unfinished operations, learners that never arrive, and shared zones.

import {
  type GroupReport,
  GroupState,
  type OperationRecord,
  type ProcessReport,
  ProcessState,
} from "../../gen/raftnode/host_pb.js";
import { isRunningAt } from "../../protocol/operation-lease.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { isSameAddress } from "../../util/same-address.js";
import { countOf, type Finding, passing, problem, warning } from "./finding.js";
import { type HostFacts, isClosedGroup0, named, viewsOf } from "./group-view.js";

export type HostSurvey = HostFacts;

export function isInProgress(operation: OperationRecord, processes: readonly ProcessReport[]): boolean {
  return processes.some(({ metrics }) => metrics !== undefined && isRunningAt(operation, metrics.nowMs));
}

export function isComplete({ ended, changed, total }: OperationRecord): boolean {
  return ended && changed >= total;
}

/** Whether a process has left its group but stays in the cluster. The checks of a single group would advise adding it again. */
export function hasSpareProcess({ directory, groups }: HostSurvey): boolean {
  const left = groups.filter(({ state }) => state === GroupState.REMOVED).map(({ processId }) => processId);
  const listed = directory?.entries.filter(({ state }) => state !== ProcessState.REMOVED) ?? [];
  return listed.some(({ id }) => left.includes(id)) || readdedToGroup0(groups).length > 0;
}

/** Returns the members of group 0 that had left it before they were added again. */
function readdedToGroup0(groups: readonly GroupReport[]): bigint[] {
  const [{ members = [] } = {}] = viewsOf(groups.filter(({ id }) => id === 0n));
  const closed = groups.filter(isClosedGroup0).map(({ processId }) => processId);
  return closed.filter((id) => members.some((member) => member.id === id));
}

export function checkPlacement(survey: HostSurvey): Finding[] {
  const led = survey.groups.filter(
    ({ members, leaderId, processId }) => members.length > 0 && leaderId === processId,
  );
  return [
    ...checkOperation(survey),
    ...checkDraining(survey),
    ...checkOutsiders(survey),
    ...checkReadded(survey),
    ...checkLearners(survey, led),
    ...checkZones(survey, led),
  ];
}

function checkOperation({ directory, processes }: HostSurvey): Finding[] {
  const operation = directory?.operation;
  if (operation === undefined || isComplete(operation)) return [];
  const { command, changed, total } = operation;
  const progress = `${changed} of ${countOf(total, "group")}`;
  return [
    isInProgress(operation, processes)
      ? passing(
          "operation",
          "cluster",
          `\`${command}\` is in progress, and has changed ${progress}`,
          remedy("awaitOperation"),
        )
      : warning(
          "operation",
          "cluster",
          `\`${command}\` stopped after ${progress}`,
          remedy("resumeOperation", command.split(" ")),
        ),
  ];
}

function checkDraining({ directory, groups, processes }: HostSurvey): Finding[] {
  const draining = directory?.entries.filter(({ state }) => state === ProcessState.DRAINING) ?? [];
  return draining.map(({ id, address }) => {
    // The survey may cover a single group, and a process that is down counts nothing itself.
    const own = processes.find((process) => process.id === id)?.groups;
    const left =
      own === undefined
        ? viewsOf(groups).filter(({ members }) => members.some((member) => member.id === id)).length
        : own.running + own.opening + own.failed;
    return warning(
      "operation",
      `node ${id}`,
      `it is ${left === 0 ? "drained" : `draining, and still has replicas of ${countOf(left, "group")}`}`,
      remedy("endDrain", id, address),
    );
  });
}

/** Finds endpoints that respond, but that the cluster does not count among its processes. */
function checkOutsiders({ directory, groups, processes }: HostSurvey): Finding[] {
  if (directory === undefined || directory.entries.length === 0) return [];
  const members = new Set(groups.flatMap(({ members }) => members.map(({ id }) => id)));
  return processes.flatMap(({ id, address, metrics, groups: own }) => {
    if (metrics === undefined || members.has(id) || (own?.running ?? 0) > 0) return [];
    const entry = directory.entries.find((each) => each.id === id);
    const owner = directory.entries.find(
      (each) => each.state !== ProcessState.REMOVED && isSameAddress(each.address, address),
    );
    return entry === undefined
      ? warning(
          "members",
          `node ${id}`,
          "it runs, but was not added to the cluster, so it gets no replicas",
          owner === undefined
            ? remedy("addProcess", id, address)
            : remedy("takeOverAddress", owner.id, `${id}=${address}`),
        )
      : [];
  });
}

function checkReadded({ groups }: HostSurvey): Finding[] {
  return readdedToGroup0(groups).map((id) => {
    const says = `node ${id} is a member, but has left the group before and cannot return to it`;
    return problem("members", "group 0", says, remedy("removeFromGroup0", id));
  });
}

/** Finds learners that report no data, and to which the leader sends no snapshot. One that is still opening may have some. */
function checkLearners({ groups, directory, processes }: HostSurvey, led: readonly GroupReport[]): Finding[] {
  if (directory?.operation !== undefined && isInProgress(directory.operation, processes)) return [];
  const statesOfEmpty = new Map(
    groups
      .filter((report) => report.commit === 0n && report.problem === "" && !isClosedGroup0(report))
      .map(({ id, processId, state }) => [`${id} ${processId}`, state]),
  );
  const waiting = led.flatMap(({ id, learners, snapshotReceivers }) =>
    learners
      .filter((learner) => statesOfEmpty.has(`${id} ${learner}`) && !snapshotReceivers.includes(learner))
      .map((learner) => ({
        id,
        learner,
        isOpening: statesOfEmpty.get(`${id} ${learner}`) === GroupState.OPENING,
      })),
  );
  const byLearner = (isOpening: boolean): [bigint, typeof waiting][] => [
    ...Map.groupBy(
      waiting.filter((one) => one.isOpening === isOpening),
      ({ learner }) => learner,
    ),
  ];
  return [
    ...byLearner(false).map(([id, some]) =>
      problem(
        "members",
        named(some),
        `node ${id} was added, but has received no data`,
        remedy("checkNetwork"),
      ),
    ),
    ...byLearner(true).map(([id, some]) =>
      warning(
        "members",
        named(some),
        `node ${id} was added, but is still opening`,
        remedy("awaitOpening", [id]),
      ),
    ),
  ];
}

/** Finds groups whose voters use fewer zones than they could. A process without a zone counts as a zone of its own. */
function checkZones({ processes, directory }: HostSurvey, led: readonly GroupReport[]): Finding[] {
  const entries = directory?.entries ?? [];
  const zones = new Map(entries.map(({ id, zone }) => [id, zone]));
  for (const { id, zone, metrics } of processes) if (metrics !== undefined) zones.set(id, zone);
  const zoneOf = (id: bigint): string | bigint => zones.get(id) || id;
  const inactive = new Set(entries.filter(({ state }) => state !== ProcessState.ACTIVE).map(({ id }) => id));
  const available = new Set([...zones.keys()].filter((id) => !inactive.has(id)).map(zoneOf)).size;
  const crowded = led.flatMap(({ id, voters }) => {
    const byZone = [...Map.groupBy(voters, zoneOf)].sort(([, a], [, b]) => b.length - a.length);
    const [zone, sharing = []] = byZone[0] ?? [];
    const canImprove = byZone.length < available;
    // With a single zone there is nothing to keep apart.
    const isAtRisk = available > 1 && sharing.length * 2 >= voters.length;
    return sharing.length > 1 && (canImprove || isAtRisk) ? { id, zone, canImprove } : [];
  });
  return [...Map.groupBy(crowded, ({ zone, canImprove }) => `${canImprove} ${zone}`).values()].map((some) =>
    warning(
      "zones",
      named(some),
      `several voters are in zone ${some[0]?.zone}, and would fail together`,
      some[0]?.canImprove === true
        ? remedy("separateZones")
        : remedy("addNodeForReplicas", " in another zone"),
    ),
  );
}
