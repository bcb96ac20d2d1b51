// Makes groups compare their states for `doctor`, and adds the results to the reports that were collected before.

import { createClient } from "@connectrpc/connect";
import type { ComparedReplica } from "../../admin/diagnosis/check-agreement.js";
import { type Finding, warning } from "../../admin/diagnosis/finding.js";
import type { HostFacts } from "../../admin/diagnosis/group-view.js";
import { hasResponded, leadersAmong, type NodeResult } from "../../admin/diagnosis/node-result.js";
import { failureOf } from "../../client/error.js";
import { type CompareStatesResponse, RaftMetricsService } from "../../gen/raftnode/metrics_pb.js";
import { groupDialer } from "../../protocol/group-dialer.js";
import type { GroupId } from "../../raft/core/types.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { forEachConcurrently } from "../../util/for-each-concurrently.js";
import type { ClientOptions } from "../arguments.js";
import { withDialer } from "../client-session.js";

export interface AskedReplica extends ComparedReplica {
  /** Set for a leader that is to be asked. */
  readonly endpoint: string | undefined;
}

const CONCURRENT_GROUPS = 8;

export function replicasOfNodes(results: readonly NodeResult[], group: GroupId | undefined): AskedReplica[] {
  const responses = results.filter(hasResponded);
  const [leader] = leadersAmong(responses);
  return responses.map((response) => ({
    node: response.metrics.id,
    group,
    agreement: response.metrics.agreement,
    endpoint: response === leader ? response.endpoint : undefined,
  }));
}

/** @param wakes whether groups that sleep are asked too */
export function replicasOfHost({ processes, groups }: HostFacts, wakes: boolean): AskedReplica[] {
  return groups.map(({ id: group, processId: node, leaderId, asleep, agreement }) => {
    const isAsked = leaderId === node && (wakes || !asleep);
    return {
      node,
      group,
      agreement,
      endpoint: isAsked ? processes.find(({ id }) => id === node)?.address : undefined,
    };
  });
}

/**
 * Returns the findings of `check`. If they leave the cluster healthy, the states are compared first. Until then, the comparisons
 * that the members make by themselves suffice, and `--wait-ms` causes no scans.
 */
export async function checkWithComparison(
  check: () => Finding[],
  replicas: readonly AskedReplica[],
  options: ClientOptions,
): Promise<Finding[]> {
  const before = check();
  if (before.some(({ severity, passes }) => severity === "problem" || passes === true)) return before;
  const untilMs = performance.now() + options.deadlineMs;
  const failures: Finding[] = [];
  await withDialer(options, (dialer) =>
    forEachConcurrently(replicas, CONCURRENT_GROUPS, async ({ group, endpoint, agreement }) => {
      if (endpoint === undefined || agreement === undefined || failures.length > 0) return;
      const members = replicas.filter(
        (replica) => replica.group === group && replica.agreement !== undefined,
      );
      if (members.length < 2) return;
      const client = createClient(RaftMetricsService, groupDialer(dialer, group ?? 0n).dial(endpoint));
      try {
        const timeoutMs = Math.max(1, Math.ceil(untilMs - performance.now()));
        record(await client.compareStates({}, { timeoutMs }), members);
      } catch (error) {
        const says = `the states were not compared now: ${failureOf(error, endpoint, false, () => false).message}`;
        const subject = group === undefined ? "cluster" : `group ${group}`;
        const advice = remedy(dialer.neverSent(error) ? "reachMembers" : "compareLonger");
        failures.push(warning("agreement", subject, says, advice));
      }
    }),
  );
  return [...check(), ...failures.slice(0, 1)];
}

function record(
  { index, majority, differing }: CompareStatesResponse,
  members: readonly AskedReplica[],
): void {
  for (const { node, agreement } of members) {
    if (agreement === undefined) continue;
    if (majority.includes(node)) agreement.agreedIndex = index;
    else if (differing.includes(node))
      agreement[majority.length > 0 ? "divergedIndex" : "disputedIndex"] = index;
  }
}
