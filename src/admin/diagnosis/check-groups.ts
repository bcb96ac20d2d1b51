// Diagnoses the groups of multi-group processes from their reports, and gives advice for each problem. A problem that many groups
// share is reported once.

import { type GroupReport, GroupState, type ProcessReport } from "../../gen/raftnode/host_pb.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { checkOpenAccess } from "./check-access.js";
import { checkAgreement } from "./check-agreement.js";
import {
  checkClocks,
  checkDisks,
  checkLeaderTasks,
  checkMigrations,
  checkSlowLeaders,
  checkSnapshotFailures,
  checkVersions,
} from "./check-cluster.js";
import { checkCredentials } from "./check-credentials.js";
import { checkLeaseEnds, checkPreviousOfProcesses, checkSlowHandlers, checkTasks } from "./check-database.js";
import {
  bootstrapMismatch,
  checkClusterIds,
  checkDuplicates,
  checkSuspensions,
  checkWildcards,
} from "./check-identity.js";
import { checkProcesses, currentProcesses } from "./check-processes.js";
import { checkFailures, checkQuorums } from "./check-recovery.js";
import { fullNodeFinding } from "./check-space.js";
import { checkLinks, checkStuckGroups } from "./check-stuck.js";
import { tasksOfProcesses } from "./database-tasks.js";
import { countOf, type Finding, ok, passing, problem, warning } from "./finding.js";
import { type GroupView, type HostFacts, hasMajority, isRunning, named, viewsOf } from "./group-view.js";
import { cannotServe } from "./impairment.js";
import { highestCommit, lags } from "./lag.js";
import { hasResponded, type NodeResult } from "./node-result.js";

const ALL = "cluster";
/** Tolerance for unevenly spread leaders: they move when processes start and stop, and are rebalanced a little later. */
const UNEVEN_SHARE = 1.25;
const UNEVEN_GROUPS = 10;

/** @param earlierCommits each group's commit index a moment before these reports, if the nodes were queried twice */
export function checkGroups(
  facts: HostFacts,
  earlierCommits: ReadonlyMap<bigint, bigint> = new Map(),
): Finding[] {
  const { groups, directory } = facts;
  const views = viewsOf(groups);
  const processes = currentProcesses(facts, views);
  const results = processes.map(nodeResult);
  const responses = results.filter(hasResponded);
  const mixed = checkClusterIds(responses);
  if (mixed !== undefined) return [mixed];
  const clusterId = responses[0]?.metrics.clusterId ?? "";
  return [
    ok(
      "identity",
      ALL,
      `${clusterId}, ${countOf(processes.length, "node")}, ${countOf(views.length, "group")}`,
    ),
    ...checkDuplicates(results),
    ...checkSuspensions(responses),
    ...checkBootstraps(views),
    ...checkProcesses(processes, views),
    ...checkWildcards(views.flatMap(({ members }) => members)),
    ...checkFailures(views),
    ...checkImpairments(groups),
    ...checkStuckGroups(views),
    ...checkLinks(responses.map(({ metrics }) => metrics)),
    ...checkAgreement(
      groups.map(({ id, processId, agreement }) => ({ node: processId, group: id, agreement })),
    ),
    ...checkMembers(processes, views),
    ...checkEmpty(processes, views, clusterId),
    ...checkOpening(views),
    ...checkQuorums({ processes, directory }, views),
    ...checkLeaders(views),
    ...checkLag(views, earlierCommits),
    ...checkSnapshots(views),
    ...checkSpread(processes, views),
    ...checkSpace(processes),
    ...checkDisks(responses),
    ...checkSlowLeaders(responses),
    ...checkSnapshotFailures(responses),
    ...checkVersions(responses),
    ...checkMigrations(responses),
    ...checkTasks(tasksOfProcesses(processes)),
    ...checkPreviousOfProcesses(processes),
    ...checkSlowHandlers(responses),
    ...checkLeaseEnds(responses),
    ...checkLeaderTasks(responses),
    ...checkClocks(responses),
    ...checkOpenAccess(responses),
    ...checkCredentials(responses),
  ];
}

function nodeResult({ address: endpoint, metrics, problem: why, clockAheadMs }: ProcessReport): NodeResult {
  return metrics === undefined
    ? { endpoint, why }
    : { endpoint, metrics, clockAheadMs: Number(clockAheadMs) };
}

function checkBootstraps(views: readonly GroupView[]): Finding[] {
  const mismatched = views.flatMap(({ id, reports }) => {
    const says = bootstrapMismatch(reports.map((report) => ({ ...report, id: report.processId })));
    return says === undefined ? [] : { id, says };
  });
  return [...Map.groupBy(mismatched, ({ says }) => says)].map(([says, groups]) =>
    problem("identity", named(groups), says, remedy("bootstrappedDifferently")),
  );
}

function checkImpairments(groups: readonly GroupReport[]): Finding[] {
  const impaired = groups.filter(
    ({ impairment, agreement }) => impairment !== "" && agreement?.quarantined !== true,
  );
  const same = Map.groupBy(impaired, ({ processId, impairment }) => `${processId} ${impairment}`);
  return [...same.values()].flatMap((reports) => {
    const [first] = reports;
    return first === undefined ? [] : cannotServe(named(reports), `node ${first.processId}`, first.id, first);
  });
}

/** Finds processes that are members of a group but have no replica of it. */
function checkMembers(processes: readonly ProcessReport[], views: readonly GroupView[]): Finding[] {
  return processes
    .filter(({ metrics }) => metrics !== undefined)
    .flatMap(({ id }) => {
      const lacking = views.filter(
        ({ voters, members, reports }) =>
          (voters.includes(id) || members.some((member) => member.id === id)) &&
          reports.every(({ processId }) => processId !== id),
      );
      if (lacking.length === 0) return [];
      const says = `node ${id} is a member, and does not have ${lacking.length === 1 ? "it" : "them"}`;
      const group = lacking[0]?.id;
      const rebuild = group === 0n ? remedy("replaceNode", id) : remedy("rebuildMissing", id, group);
      return problem(
        "members",
        named(lacking),
        says,
        lacking.every(hasMajority) ? rebuild : remedy("awaitMajority"),
      );
    });
}

/** Finds groups that have no members anywhere. A process that is silent may have the data. */
function checkEmpty(
  processes: readonly ProcessReport[],
  views: readonly GroupView[],
  clusterId: string,
): Finding[] {
  if (processes.some(({ metrics }) => metrics === undefined)) return [];
  const empty = views.filter(
    ({ id, voters, reports }) => id !== 0n && voters.length === 0 && reports.every(isRunning),
  );
  const [first] = empty;
  const says = "no replica has data or knows any member";
  return first === undefined
    ? []
    : [warning("members", named(empty), says, remedy("emptyGroup", first.id, clusterId))];
}

/** Finds groups that are still opening: a process responds before its groups do. */
function checkOpening(views: readonly GroupView[]): Finding[] {
  const opening = views.flatMap(({ voters, reports }) =>
    reports.filter(
      ({ state, processId }) =>
        // After a restart of all processes, none of them knows the members yet.
        state === GroupState.OPENING && (voters.length === 0 || voters.includes(processId)),
    ),
  );
  return [...Map.groupBy(opening, ({ processId }) => processId)].map(([id, groups]) => {
    const says = `node ${id} has not opened ${groups.length === 1 ? "it" : "them"} yet`;
    return passing("opening", named(groups), says, remedy("awaitOperation"));
  });
}

function checkLeaders(views: readonly GroupView[]): Finding[] {
  // A group without a quorum cannot have a leader, and `checkQuorums` has reported it already.
  const able = views.filter((view) => view.voters.length > 0 && hasMajority(view));
  const leaderless = able.filter(({ leaderId }) => leaderId === 0n);
  const findings: Finding[] = [];
  if (leaderless.length > 0) {
    findings.push(problem("leader", named(leaderless), "there is no leader", remedy("awaitElection")));
  }
  const apart = able
    .filter(({ leaderId }) => leaderId !== 0n)
    .flatMap(({ id, voters, leaderId, reports }) =>
      reports
        .filter((report) => isRunning(report) && report.leaderId !== leaderId)
        // Without terms, it is unknown which of two leaders is the current one.
        .filter((report) => report.leaderId === 0n || report.term !== 0n)
        .map((report) => ({
          id,
          says: followedLeader(report),
          waits: report.asleep,
          isVoter: voters.includes(report.processId),
        })),
    );
  for (const [says, groups] of Map.groupBy(apart, (each) => each.says)) {
    const warn = groups.some(({ isVoter }) => isVoter) ? passing : warning;
    // A sleeping replica has not tried to reach its leader yet.
    const advice = groups.some(({ waits }) => waits) ? remedy("awaitOperation") : remedy("checkNetwork");
    findings.push(warn("leader", named(groups), says, advice));
  }
  const which = able.length === views.length ? "every group" : "every group with a majority";
  return findings.length === 0 ? [ok("leader", ALL, `${which} has a leader`)] : findings;
}

function followedLeader({ processId, leaderId }: GroupReport): string {
  return leaderId === 0n
    ? `node ${processId} knows no leader`
    : `node ${processId} considers node ${leaderId} the leader`;
}

function checkLag(views: readonly GroupView[], earlierCommits: ReadonlyMap<bigint, bigint>): Finding[] {
  const behind = views.flatMap(({ id, voters, reports }) => {
    const commit = highestCommit(reports);
    return reports
      .filter(isRunning)
      .filter(
        ({ processId, applied }) =>
          voters.includes(processId) && lags(applied, commit, earlierCommits.get(id)),
      )
      .map(({ processId, applied }) => ({ id, processId, applied, commit }));
  });
  return [...Map.groupBy(behind, ({ processId }) => processId)].map(([id, groups]) => {
    const applied = groups.reduce((sum, group) => sum + group.applied, 0n);
    const commit = groups.reduce((sum, group) => sum + group.commit, 0n);
    const says = `node ${id} has applied ${applied} of ${commit} entries`;
    return passing("lag", named(groups), says, remedy("lagging"));
  });
}

function checkSnapshots(views: readonly GroupView[]): Finding[] {
  const receiving = views.flatMap(({ id, voters, leaderId, reports }) => {
    const leader = reports.find(({ processId }) => processId === leaderId);
    const receivers = leader?.snapshotReceivers.filter((receiver) => voters.includes(receiver)) ?? [];
    return receivers.map((receiver) => ({ id, receiver }));
  });
  return [...Map.groupBy(receiving, ({ receiver }) => receiver)].map(([id, groups]) =>
    passing("peer", named(groups), `node ${id} is catching up from a snapshot`, remedy("awaitOperation")),
  );
}

function checkSpread(processes: readonly ProcessReport[], views: readonly GroupView[]): Finding[] {
  const led = views.filter(({ leaderId }) => leaderId !== 0n);
  const uneven = processes.flatMap(({ id, groups }) => {
    if (groups === undefined) return [];
    const leads = led.filter(({ leaderId }) => leaderId === id).length;
    const share = led.reduce((sum, { up }) => sum + (up.includes(id) ? 1 / up.length : 0), 0);
    if (leads <= share * UNEVEN_SHARE + UNEVEN_GROUPS) return [];
    const says = `it leads ${leads} of ${led.length} groups, its share is ${Math.round(share)}`;
    return warning("balance", `node ${id}`, says, remedy("balanceLeaders"));
  });
  return uneven.length === 0 ? [ok("balance", ALL, "the leaders are spread evenly")] : uneven;
}

function checkSpace(processes: readonly ProcessReport[]): Finding[] {
  return processes
    .filter(({ metrics }) => metrics?.outOfSpace === true)
    .map(({ id, groups }) => fullNodeFinding({ id, led: groups?.led ?? 0, hasManyGroups: true }));
}
