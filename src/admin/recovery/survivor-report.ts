// Creates and validates the reports in which the survivors of a lost quorum describe their replicas to each other.

import { create, fromJsonString } from "@bufbuild/protobuf";
import {
  SurvivingReplicaSchema,
  type SurvivorReport,
  SurvivorReportSchema,
} from "../../gen/records/recovery_pb.js";
import type { NodeId } from "../../raft/core/types.js";
import { StorageFault } from "../../raft/storage/storage-fault.js";
import type { MembershipRewrite } from "../../raft/storage/tools/membership-rewrite.js";
import { messageOf } from "../../util/thrown.js";
import { currentMembers } from "./plan-recovery.js";
import { usage } from "./recovery-error.js";

export function reportOf({ identity, loaded }: MembershipRewrite): SurvivorReport {
  const report = create(SurvivorReportSchema, { ...identity, deletedGroups: [...loaded.removed.keys()] });
  for (const [groupId, log] of loaded.groups) {
    if (log instanceof StorageFault) report.damagedGroups.push(groupId);
    else if (log.membership.awaitedIndex !== undefined) report.deletedGroups.push(groupId);
    else if ((log.membership.confState?.voters.length ?? 0) > 0) {
      const { extent, terms, membership } = log;
      const lastTerm = terms.last ?? extent.boundary.term;
      report.replicas.push(
        create(SurvivingReplicaSchema, { groupId, lastIndex: extent.last, lastTerm, membership }),
      );
    }
  }
  return report;
}

/**
 * @param clusterIds the id of the cluster before and after the recovery
 * @throws RecoveryError unless each text is the report of another node of this cluster
 */
export function parseReports(
  texts: readonly string[],
  clusterIds: readonly string[],
): readonly SurvivorReport[] {
  const reports = texts.map((text, at) => {
    try {
      return fromJsonString(SurvivorReportSchema, text);
    } catch (error) {
      throw usage(`survivor ${at + 1} is not a complete report (${messageOf(error)}): create it again`);
    }
  });
  const seen = new Set<NodeId>();
  for (const { nodeId, clusterId } of reports) {
    if (!clusterIds.includes(clusterId))
      throw usage(`the report of node ${nodeId} is from cluster "${clusterId}", not "${clusterIds[0]}"`);
    if (seen.has(nodeId)) throw usage(`there are two reports of node ${nodeId}: give only the newer one`);
    seen.add(nodeId);
  }
  return reports;
}

/**
 * A node that is overlooked may hold a newer membership, in which the group still has a majority.
 * @throws RecoveryError unless every known node is either lost or has a report
 */
export function requireAllNodes(reports: readonly SurvivorReport[], lost: readonly NodeId[]): void {
  const surviving = reports.map(({ nodeId }) => nodeId);
  const both = lost.find((id) => surviving.includes(id));
  if (both !== undefined) throw usage(`node ${both} is named as lost, but it is among the survivors`);
  const missing = currentMembers(reports).filter((id) => !surviving.includes(id) && !lost.includes(id));
  if (missing.length === 0) return;
  throw usage(
    `nothing is known about node ${missing.join(", ")}: name each node as lost (--lost), or give the reports of all survivors (recover FOLDER --report, then --survivors)`,
  );
}
