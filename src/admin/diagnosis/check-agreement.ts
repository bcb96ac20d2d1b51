// Reports what the comparisons of states have shown about the replicas of a cluster.

import type { StateAgreement } from "../../gen/raftnode/metrics_pb.js";
import { type GroupId, maxOf, type NodeId } from "../../raft/core/types.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { countOf, type Finding, ok, problem } from "./finding.js";

export interface ComparedReplica {
  readonly node: NodeId;
  /** Undefined if the cluster has a single group. */
  readonly group: GroupId | undefined;
  readonly agreement: StateAgreement | undefined;
}

/** A changed handler makes all groups of a node diverge. Only this many are listed. */
const MAX_LISTED = 10;

export function checkAgreement(replicas: readonly ComparedReplica[]): Finding[] {
  const groups = [...Map.groupBy(replicas, ({ group }) => group).values()];
  const found = groups.flatMap((members) => [...members.flatMap(checkDivergence), ...checkDispute(members)]);
  if (found.length === 0) return describeAgreement(groups);
  if (found.length <= MAX_LISTED) return found;
  const says = `${found.length - MAX_LISTED} more replicas differ from others`;
  return [
    ...found.slice(0, MAX_LISTED),
    problem("agreement", "cluster", says, remedy("diverged", "ID", "GROUP")),
  ];
}

function checkDivergence({ node, group, agreement }: ComparedReplica): Finding[] {
  if (agreement === undefined || agreement.divergedIndex === 0n) return [];
  const { agreedIndex, divergedIndex, quarantined, forked } = agreement;
  const subject = group === undefined ? `node ${node}` : `group ${group} on node ${node}`;
  if (forked === true) {
    const says = `it has committed another entry than its leader at index ${divergedIndex}, as after a restore from copies of different moments, and serves no reads`;
    return [problem("agreement", subject, says, remedy("forked", node))];
  }
  const range =
    agreedIndex === 0n || agreedIndex >= divergedIndex
      ? `at or before index ${divergedIndex}`
      : `between index ${agreedIndex + 1n} and ${divergedIndex}`;
  const says = `its state differs from that of the majority: it diverged ${range}${quarantined ? ", and serves no reads" : ""}`;
  return [problem("agreement", subject, says, remedy("diverged", node, group))];
}

function checkDispute(members: readonly ComparedReplica[]): Finding[] {
  const disputing = members.filter(({ agreement }) => (agreement?.disputedIndex ?? 0n) > 0n);
  const [first] = disputing;
  if (first === undefined) return [];
  const { group, agreement } = first;
  const nodes = disputing.map(({ node }) => node).join(", ");
  const says = `the states of nodes ${nodes} differed at index ${agreement?.disputedIndex}, and no majority agrees: reads may give different results`;
  return [
    problem("agreement", group === undefined ? "cluster" : `group ${group}`, says, remedy("disputed", group)),
  ];
}

function describeAgreement(groups: readonly (readonly ComparedReplica[])[]): Finding[] {
  const agreed = groups
    .map((members) =>
      members.map(({ agreement }) => agreement?.agreedIndex ?? 0n).filter((index) => index > 0n),
    )
    .filter((indexes) => indexes.length > 1);
  const [first] = agreed;
  if (first === undefined) return [];
  if (groups.length > 1)
    return [
      ok(
        "agreement",
        "cluster",
        `the states of ${agreed.length} of ${groups.length} groups were compared, and agreed`,
      ),
    ];
  const index = first.reduce((a, b) => maxOf(a, b));
  const count = countOf(first.filter((each) => each === index).length, "replica");
  return [ok("agreement", "cluster", `the states of ${count} agreed at index ${index}`)];
}
