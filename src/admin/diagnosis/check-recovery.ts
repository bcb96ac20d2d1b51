// Diagnoses groups that have failed replicas or lack voters, and says how to get them back. The right remedy depends on whether
// the group still has a majority.

import { sortedIds } from "../../core/types.js";
import { type GroupReport, GroupState, type ProcessReport } from "../../gen/service_pb.js";
import { type Finding, ok, problem, warning } from "./finding.js";
import { groupBy } from "./group-by.js";
import { causeOf, type GroupView, named } from "./group-view.js";

const ALL = "cluster";

type Remedy = "rebuild" | "recover" | "restore" | "repeatSplit" | "restart";

const FAILURE_ADVICE: Readonly<Record<Remedy, (nodes: readonly bigint[]) => string>> = {
  rebuild: (nodes) =>
    `rebuild from the other members: ${nodes.map((id) => `placement-center member rebuild ${id}`).join("; ")}`,
  recover: () =>
    "a replica can only be rebuilt while a majority of the voters runs: start the others, or recover the group if they are " +
    "permanently lost (docs/recovery.md)",
  restore: () =>
    "no intact replica responds: start any other node that has one; otherwise only a backup has the data (docs/backups.md)",
  repeatSplit: () =>
    "fix the cause and restart the node, which repeats the split; if the new group's id is in use, the program must choose " +
    "another one for this command on every member. Delete neither group: the part that moves may exist only in this one",
  restart: () =>
    "fix the cause, then restart the node, or have its program call createGroup again; to remove a member that cannot be " +
    "fixed: placement-center member remove, with --group",
};

export function checkFailures(views: readonly GroupView[]): Finding[] {
  const failed = views.flatMap((view) =>
    view.reports
      .filter(({ state }) => state === GroupState.FAILED)
      .map((report) => ({ ...report, remedy: remedyFor(report, view) })),
  );
  const findings = [...groupBy(failed, (each) => `${each.remedy} ${causeOf(each)}`).values()].map((same) => {
    const nodes = [...new Set(same.map(({ processId }) => processId))];
    const says = `failed on ${nodes.length === 1 ? "node" : "nodes"} ${nodes.join(", ")}: ${same[0]?.problem}`;
    return problem("failed", named(same), says, FAILURE_ADVICE[same[0]?.remedy ?? "restart"](nodes));
  });
  const removed = views.flatMap(({ reports }) => reports.filter(({ state }) => state === GroupState.REMOVED));
  for (const [id, same] of groupBy(removed, ({ processId }) => processId)) {
    const says = `removed from node ${id}, where the data still is`;
    findings.push(
      warning(
        "failed",
        named(same),
        says,
        "delete it: placement-center member rebalance; or have the program there call removeGroup",
      ),
    );
  }
  return findings.length === 0 ? [ok("failed", ALL, "no group has failed")] : findings;
}

function remedyFor({ id, damaged, splitFailed }: GroupReport, view: GroupView): Remedy {
  if (splitFailed) return "repeatSplit";
  if (!damaged || id === 0n) return "restart";
  if (view.reports.every((report) => report.damaged)) return "restore";
  return view.up.length >= majorityOf(view) ? "rebuild" : "recover";
}

export function checkQuorums(processes: readonly ProcessReport[], views: readonly GroupView[]): Finding[] {
  const atRisk = views.filter((group) => group.voters.length > 0 && group.up.length <= majorityOf(group));
  if (atRisk.length === 0) return [ok("quorum", ALL, "every group survives the failure of a node")];
  const responding = new Set(processes.flatMap(({ id, metrics }) => (metrics === undefined ? [] : id)));
  const countsOf = (group: GroupView): string =>
    group.voters.length === 1
      ? `the only voter ${group.up.length === 1 ? "runs" : "does not run"}`
      : `${group.up.length} of ${group.voters.length} voters run, ${majorityOf(group)} are needed`;
  return [...groupBy(atRisk, countsOf)].map(([says, groups]) => {
    if (groups.some((group) => group.up.length < majorityOf(group))) {
      const silent = sortedIds(new Set(groups.flatMap(({ voters }) => voters))).filter(
        (id) => !responding.has(id),
      );
      return problem("quorum", named(groups), says, lostQuorumAdvice(silent));
    }
    const advice = groups.some(({ up, voters }) => up.length < voters.length)
      ? "restart the other voters, or replace them"
      : "three voters survive one failure: add nodes if there are fewer, then placement-center member rebalance --replicas 3";
    return warning("quorum", named(groups), `${says}: the next failure stops all writes`, advice);
  });
}

function lostQuorumAdvice(silent: readonly bigint[]): string {
  const blocked = "nothing can be written until more voters run";
  if (silent.length === 0)
    return `${blocked}: fix the replicas that have failed; if that is impossible, see docs/recovery.md`;
  return (
    `${blocked}: start node ${silent.join(", ")}. Only if they are permanently lost, stop the others and plan the recovery ` +
    `(docs/recovery.md): placement-center recover FOLDER --dry-run --lost ${silent.join()}`
  );
}

function majorityOf({ voters }: GroupView): number {
  return Math.floor(voters.length / 2) + 1;
}
