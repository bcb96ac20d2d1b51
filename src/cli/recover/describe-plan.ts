// Formats the plan of `recover`, and the steps that follow it, as text and as JSON.

import { countOf } from "../../admin/diagnosis/finding.js";
import { groupsNamed } from "../../admin/diagnosis/group-view.js";
import type { RecoveryPlan } from "../../admin/recovery/recover-node.js";
import { type Membership, toRecord } from "../../raft/runtime/membership/membership.js";
import { membersOf } from "../../raft/storage/tools/member-roles.js";

export function planLines(plan: RecoveryPlan): readonly string[] {
  const { nodeId, clusterId, newClusterId, group, changes, lost } = plan;
  const node = `node ${nodeId} of cluster ${clusterId}`;
  const renamed = newClusterId === clusterId ? "" : `, as cluster ${newClusterId}`;
  const warning =
    lost.length === 0
      ? "Nothing is lost, unless this folder is an old copy: all members stay. Run the same command on each of them."
      : `Writes that only node ${lost.join(", ")} had are lost. Never start a lost node again, even if \`doctor\` advises it.`;
  const [only] = changes;
  if (group !== undefined && only !== undefined) {
    return [
      `${group === 0n ? "" : `group ${group} of `}${node}, log up to ${only.lastIndex}, commit ${only.commit}, term ${only.term}`,
      `current members: ${list(only.before)}`,
      `new members:     ${list(only.after)}${renamed}`,
      ...contactLines(plan),
      ...divergedLines(plan),
      ...versionLines(plan),
      warning,
    ];
  }
  const same = Map.groupBy(changes, ({ before, after }) => `${list(before)} → ${list(after)}`);
  return [
    `${node}${renamed}: new members or addresses for ${countOf(changes.length, "group")}; the others stay as they are`,
    ...[...same].map(([change, groups]) => `${groupsNamed(groups.map((each) => each.group))}: ${change}`),
    ...contactLines(plan),
    ...divergedLines(plan),
    ...versionLines(plan),
    warning,
  ];
}

const CONTACT_RESULTS = {
  responded: "something responds at its address. Stop it if it is a survivor",
  refused: "nothing listens at its address",
  silent: "no response. It may still run behind a broken network: make sure that it does not",
} as const;

function contactLines({ contacted }: RecoveryPlan): readonly string[] {
  return [...Map.groupBy(contacted, ({ result }) => result)].map(
    ([result, same]) => `node ${same.map(({ id }) => id).join(", ")}: ${CONTACT_RESULTS[result]}`,
  );
}

function divergedLines({ diverged, nodeId }: RecoveryPlan): readonly string[] {
  if (diverged.length === 0) return [];
  return [
    `${groupsNamed(diverged)}: the state of node ${nodeId} differs from that of the former majority. If another node survives, keep it too (--survivors), or recover that one (docs/operate/diverged-replicas.md)`,
  ];
}

function versionLines({ changes }: RecoveryPlan): readonly string[] {
  if (changes.every(({ after }) => after.pendingJumps === undefined)) return [];
  return [
    "Version 0.15.0 cannot start on the recovered folder. For a node of that version, use its own command.",
  ];
}

export function unrecoverableLines({ unrecoverable }: RecoveryPlan): readonly string[] {
  if (unrecoverable.length === 0) return [];
  return [
    `${groupsNamed(unrecoverable)}: only damaged replicas survive; restore a backup (docs/operate/backups.md)`,
  ];
}

export function nextStep({
  nodeId,
  clusterId,
  newClusterId,
  group,
  lost,
  survivors,
  changes,
}: RecoveryPlan): string {
  const others = survivors.filter((id) => id !== nodeId).map((id) => `node ${id}`);
  const isRenamed = newClusterId !== clusterId;
  const start = isRenamed ? "start it" : "start it as before";
  const regrow =
    group === undefined
      ? "add new nodes, and give the groups their replicas back (docs/operate/recovery.md)"
      : "add new nodes with new ids and empty folders (docs/operate/nodes-with-ids.md)";
  const withAddresses = changes.every((change) => change.group === 0n)
    ? "; with `addresses`, just start the other nodes with empty folders and the same cluster id"
    : "";
  return [
    ...(others.length === 0 ? [] : [`run this with the same options on ${others.join(" and ")}`]),
    ...(isRenamed ? [`set cluster-id to ${newClusterId}`] : []),
    others.length === 0 ? start : "start all of them",
    ...(lost.length === 0 ? [] : [`${regrow}${withAddresses}`]),
  ].join(", then ");
}

export function planJson(plan: RecoveryPlan): object {
  const { nodeId, newClusterId: clusterId, result, changes, lost, survivors, unrecoverable } = plan;
  if (result !== undefined) return { nodeId, clusterId, ...groupJson(result.term, result.membership) };
  const groups = changes.map(({ group, term, after }) => ({ id: group, ...groupJson(term + 1n, after) }));
  return { nodeId, clusterId, lost, survivors, groups, unrecoverable };
}

function groupJson(term: bigint, membership: Membership): object {
  return { term, members: membersOf(toRecord(membership)) };
}

function list(membership: Membership): string {
  return membersOf(toRecord(membership))
    .map(({ id, address, role }) => `${id} at ${address ?? "an unknown address"} (${role})`)
    .join(", ");
}
