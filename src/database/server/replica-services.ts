// Gives the typed API of a group its node, its clocks, and what the other members report.

import { randomInt } from "node:crypto";
import type { MemberReport } from "../../protocol/machine-version.js";
import { LeaderError } from "../../raft/routing/errors.js";
import { DEFAULT_CALL_BUDGET } from "../../raft/routing/request.js";
import { memberIds } from "../../raft/runtime/membership/membership.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import type { RaftGroup } from "../../server/embedded-node.js";
import { roleOf } from "../../server/group-zero.js";
import type { HostProcess } from "../../server/process/host-process.js";
import { memberReport, type PeerReports } from "../../server/process/peers/peer-reports.js";
import { lacksPrevious } from "../../server/services/command-formats.js";
import { systemClock } from "../../util/system-clock.js";
import { commonCommandFormat } from "../formats.js";
import type { Beginning, ReplicaServices } from "../sending/replica-port.js";
import type { TypedStateMachine } from "../typed-state-machine.js";
import type { MachineGroupOptions } from "./machine-group.js";
import type { DatabaseMonitor } from "./monitoring/database-monitor.js";
import { MachineMonitor } from "./monitoring/machine-monitor.js";

const RANDOM_STEPS = 2 ** 32;

export function replicaServices(
  group: RaftGroup<TypedStateMachine>,
  { callBudget, forwarding }: MachineGroupOptions,
  { shared, identity, monitors }: HostProcess,
): ReplicaServices {
  return {
    node: group.node,
    clock: systemClock,
    logger: group.logger,
    defaultDeadlineMs: callBudget?.defaultDeadlineMs ?? DEFAULT_CALL_BUDGET.defaultDeadlineMs,
    maxDeadlineMs: callBudget?.maxDeadlineMs ?? DEFAULT_CALL_BUDGET.maxDeadlineMs,
    wallClockMs: () => Date.now(),
    random: () => randomInt(RANDOM_STEPS) / RANDOM_STEPS,
    read: group.read,
    isFinal: (error) =>
      (error.code === "notLeader" && forwarding === "refuse") ||
      (error.code === "nodeStopped" && group.calls.isDraining && !(error instanceof LeaderError)),
    surveyMembers: () =>
      roleOf(group.groupId).definesCluster
        ? surveyMembers(group)
        : surveyProcesses(group, shared.peerReports),
    surveyBeginning: () => surveyBeginning(group, monitors.machines.of(MachineMonitor).databases),
    wasRecovered: () => identity.wasRecovered,
  };
}

async function surveyMembers({
  node,
  formats,
}: RaftGroup<TypedStateMachine>): Promise<(MemberReport | undefined)[]> {
  const { index, voters } = node.membership;
  const members = await formats.survey();
  const reports = members.map(({ metrics }) => metrics && memberReport(metrics));
  // A node that is joining or lagging does not know all members.
  const isOutdated =
    voters.length === 0 || members.some(({ metrics }) => (metrics?.membership?.index ?? 0n) > index);
  return isOutdated ? [...reports, undefined] : reports;
}

/** Like `surveyMembers`, for one group of many. */
async function surveyProcesses(
  { node, stateMachine }: RaftGroup<TypedStateMachine>,
  peers: PeerReports,
): Promise<(MemberReport | undefined)[]> {
  const { membership } = node;
  const others = memberIds(membership).filter((id) => id !== node.id);
  const reports = await Promise.all(others.map((id) => peers.of(id, membership.addresses.get(id))));
  // Only the decision for a newer format depends on every member.
  const formats = reports.map((report) => report?.format ?? 1);
  const { machine, ledger, database } = stateMachine;
  const allowsNewer =
    commonCommandFormat(machine, formats) > ledger.format ||
    (database?.wantsCheckedIds === true && !database.hasCheckedIds);
  const isComplete = !allowsNewer || ((await knowsAllMembers(node)) && node.membership === membership);
  return isComplete ? reports : [...reports, undefined];
}

/** A node that is joining or lagging does not know all members until it has caught up. */
async function knowsAllMembers(node: RaftNode): Promise<boolean> {
  if (node.leaderId === undefined) return false;
  return node.readIndex().then(
    () => true,
    () => false,
  );
}

/**
 * Finds out how a new group may begin on a node whose database has `previous`. The other members may still run only the earlier machine,
 * or may already have deleted it.
 */
async function surveyBeginning(
  { formats, stateMachine: { machine } }: Pick<RaftGroup<TypedStateMachine>, "formats" | "stateMachine">,
  databases: Pick<DatabaseMonitor, "hasRunOn">,
): Promise<Beginning> {
  const members = await formats.survey();
  if (members.some(lacksPrevious)) return "database";
  // A migration may put rows into a new group, so it must not be skipped without need.
  if (machine.at(1) !== machine.previous || machine.migrate !== undefined) return "previous";
  // A member that does not respond may be restarting with the release that deletes `previous`.
  const runsDatabase = members.every(({ id, metrics }) =>
    metrics === undefined ? databases.hasRunOn(id, machine) : metrics.database !== undefined,
  );
  return runsDatabase ? "either" : "previous";
}
