// Diagnoses the groups of multi-group processes from their reports, and gives advice for each problem. A problem that many groups
// share is reported once.

import { maxOf } from "../core/types.js";
import { type GroupReport, GroupState, type Member, type ProcessReport } from "../gen/service_pb.js";
import { isSameAddress } from "../util/same-address.js";
import {
  checkClocks,
  checkVersions,
  IMPAIRMENT_ADVICE,
  LAG_ADVICE,
  MAX_LAG_ENTRIES,
  SNAPSHOT_ADVICE,
} from "./check-cluster.js";
import { BOOTSTRAP_ADVICE, bootstrapMismatch, checkClusterIds, checkDuplicates } from "./check-identity.js";
import { countOf, type Finding, ok, passing, problem, warning } from "./finding.js";
import { groupBy } from "./group-by.js";
import { hasAnswered, type NodeResult } from "./node-result.js";

export interface HostFacts {
  /** An id of 0 marks an endpoint that does not respond and is not the address of any process. */
  readonly processes: readonly ProcessReport[];
  /** One report per group and process. */
  readonly groups: readonly GroupReport[];
}

/** A group as seen by those of its members that respond. */
interface GroupView {
  readonly id: bigint;
  readonly reports: readonly GroupReport[];
  readonly voters: readonly bigint[];
  /** Voters that are running. */
  readonly up: readonly bigint[];
  /** 0 if there is no leader. */
  readonly leaderId: bigint;
  /** The members according to the leader. Empty if there is no leader or it runs an older version. */
  readonly members: readonly Member[];
}

const ALL = "cluster";
const SHOWN_IDS = 3;
/** Tolerance for unevenly spread leaders: they move when processes start and stop, and are rebalanced a little later. */
const UNEVEN_SHARE = 1.25;
const UNEVEN_GROUPS = 10;

export function checkGroups({ processes, groups }: HostFacts): Finding[] {
  const results = processes.map(nodeResult);
  const answers = results.filter(hasAnswered);
  const mixed = checkClusterIds(answers);
  if (mixed !== undefined) return [mixed];
  const views = [...groupBy(groups, ({ id }) => id).values()].map(viewOf);
  const clusterId = answers[0]?.metrics.clusterId ?? "";
  return [
    ok(
      "identity",
      ALL,
      `${clusterId}, ${countOf(processes.length, "node")}, ${countOf(views.length, "group")}`,
    ),
    ...checkDuplicates(results),
    ...checkBootstraps(views),
    ...checkProcesses(processes, views),
    ...checkAddresses(processes, views),
    ...checkFailures(groups),
    ...checkImpairments(groups),
    ...checkMembers(processes, views),
    ...checkOpening(views),
    ...checkQuorums(views),
    ...checkLeaders(views),
    ...checkLag(views),
    ...checkSnapshots(views),
    ...checkSpread(processes, views),
    ...checkSpace(processes),
    ...checkVersions(answers),
    ...checkClocks(answers),
  ];
}

function nodeResult({ address: endpoint, metrics, problem: why, clockAheadMs }: ProcessReport): NodeResult {
  return metrics === undefined
    ? { endpoint, why }
    : { endpoint, metrics, clockAheadMs: Number(clockAheadMs) };
}

function viewOf(reports: readonly GroupReport[]): GroupView {
  const informed = reports.toSorted(
    (a, b) => Number(termOfLeader(b) - termOfLeader(a)) || Number(isLeading(b)) - Number(isLeading(a)),
  );
  const voters = informed.find((report) => report.voters.length > 0)?.voters ?? [];
  const running = new Set(reports.filter(isRunning).map(({ processId }) => processId));
  return {
    id: reports[0]?.id ?? 0n,
    reports,
    voters,
    up: voters.filter((id) => running.has(id)),
    leaderId: informed[0]?.leaderId ?? 0n,
    members: informed[0]?.members ?? [],
  };
}

/** Ranks reports by term, since a deposed leader may not know it yet. A member that knows no leader ranks last. */
function termOfLeader({ leaderId, term }: GroupReport): bigint {
  return leaderId === 0n ? -1n : term;
}

/** Within a term, the leader has the most accurate list of members. */
function isLeading({ leaderId, processId }: GroupReport): boolean {
  return leaderId === processId;
}

function isRunning({ state }: GroupReport): boolean {
  return state === GroupState.RUNNING;
}

/** Formats groups as `group 7` or `groups 7, 8, 9 and 997 more`. */
function named(groups: readonly { readonly id: bigint }[]): string {
  const ids = new Set(groups.map(({ id }) => id));
  return `${ids.size === 1 ? "group" : "groups"} ${someOf([...ids])}`;
}

/** Formats ids as `7, 8, 9 and 997 more`. */
export function someOf(ids: readonly bigint[]): string {
  const more = ids.length - SHOWN_IDS;
  return `${ids.slice(0, SHOWN_IDS).join(", ")}${more > 0 ? ` and ${more} more` : ""}`;
}

/** Returns the error with the group's id masked, so that groups that failed for the same cause compare equal. */
export function causeOf({ id, problem: why }: GroupReport): string {
  return why.replaceAll(new RegExp(`\\b${id}\\b`, "g"), "…");
}

function checkBootstraps(views: readonly GroupView[]): Finding[] {
  const mismatched = views.flatMap(({ id, reports }) => {
    const says = bootstrapMismatch(reports.map((report) => ({ ...report, id: report.processId })));
    return says === undefined ? [] : { id, says };
  });
  return [...groupBy(mismatched, ({ says }) => says)].map(([says, groups]) =>
    problem("identity", named(groups), says, BOOTSTRAP_ADVICE),
  );
}

function checkProcesses(processes: readonly ProcessReport[], views: readonly GroupView[]): Finding[] {
  const silent = processes.filter(({ metrics }) => metrics === undefined);
  if (silent.length === 0) return [ok("reachable", ALL, `all ${processes.length} nodes respond`)];
  return silent.map(({ id, address, problem: why, advertisedAddress }) => {
    if (id === 0n) {
      return warning(
        "reachable",
        address,
        "no response, and no group has a member there",
        "correct --endpoints",
      );
    }
    if (advertisedAddress !== "") {
      const says = `it calls from ${advertisedAddress}, but its groups name ${address}, where it does not respond`;
      return problem(
        "address",
        `node ${id}`,
        says,
        `placement-center member update ${id} ${advertisedAddress}`,
      );
    }
    const members = views.filter(({ voters }) => voters.includes(id)).length;
    return problem(
      "reachable",
      `node ${id}`,
      `no response: ${why}; ${countOf(members, "group")} lack${members === 1 ? "s" : ""} a voter`,
      `check that it runs, and what its log says; if it has moved: placement-center member update ${id} HOST:PORT; if it is lost: placement-center member replace ${id} --with NEW-ID=HOST:PORT, or placement-center member remove ${id}`,
    );
  });
}

/** Finds groups that still name the old address of a process that has moved. */
function checkAddresses(processes: readonly ProcessReport[], views: readonly GroupView[]): Finding[] {
  return processes.flatMap(({ id, address, metrics, problem: ofPeers }) => {
    const naming = views.flatMap(({ id: group, members }) =>
      members.filter((member) => member.id === id).map((member) => ({ id: group, address: member.address })),
    );
    const outdated = naming.filter((group) => !isSameAddress(group.address, address));
    // All groups may use a different address for the process than this client does, as long as that address works.
    const isAlias = outdated.length === naming.length && ofPeers === "";
    if (metrics === undefined || outdated.length === 0 || isAlias) return [];
    const says = `node ${id} runs at ${address}, but the membership names ${outdated[0]?.address}`;
    return problem("address", named(outdated), says, `placement-center member update ${id} ${address}`);
  });
}

function checkFailures(groups: readonly GroupReport[]): Finding[] {
  const failed = groups.filter(({ state }) => state === GroupState.FAILED);
  const findings = [...groupBy(failed, causeOf).values()].map((same) => {
    const nodes = [...new Set(same.map(({ processId }) => processId))];
    const says = `failed on ${nodes.length === 1 ? "node" : "nodes"} ${nodes.join(", ")}: ${same[0]?.problem}`;
    const advice = same.every(({ damaged, id }) => damaged && id !== 0n)
      ? `rebuild from the other members: ${nodes.map((id) => `placement-center member rebuild ${id}`).join("; ")}`
      : "remove the cause, then restart the node, or have its program call createGroup again; a member that cannot be fixed is removed: placement-center member remove, with --group";
    return problem("failed", named(same), says, advice);
  });
  const removed = groupBy(
    groups.filter(({ state }) => state === GroupState.REMOVED),
    ({ processId }) => processId,
  );
  for (const [id, same] of removed) {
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

function checkImpairments(groups: readonly GroupReport[]): Finding[] {
  const impaired = groups.filter(({ impairment }) => impairment !== "");
  const same = groupBy(
    impaired,
    ({ processId, impairment }) => `node ${processId} cannot serve: ${impairment}`,
  );
  return [...same].map(([says, reports]) => problem("serving", named(reports), says, IMPAIRMENT_ADVICE));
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
      const advice = `if this persists, rebuild the replica: placement-center member rebuild ${id} --group ${lacking[0]?.id}`;
      return problem("members", named(lacking), says, advice);
    });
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
  return [...groupBy(opening, ({ processId }) => processId)].map(([id, groups]) => {
    const says = `node ${id} has not opened ${groups.length === 1 ? "it" : "them"} yet`;
    return passing("opening", named(groups), says, "wait for it to finish before you stop other nodes");
  });
}

function checkQuorums(views: readonly GroupView[]): Finding[] {
  const known = views.filter(({ voters }) => voters.length > 0);
  const neededOf = ({ voters }: GroupView) => Math.floor(voters.length / 2) + 1;
  const atRisk = known.filter((group) => group.up.length <= neededOf(group));
  if (atRisk.length === 0) return [ok("quorum", ALL, "every group survives the failure of a node")];
  const same = groupBy(atRisk, (group) => `${group.up.length} of ${group.voters.length} voters run`);
  return [...same].map(([says, groups]) => {
    const [first] = groups;
    const needed = first === undefined ? 0 : neededOf(first);
    if (first !== undefined && first.up.length < needed) {
      const advice =
        "nothing can be written until the other voters run: start their nodes, or find out why they failed; if they " +
        "are permanently lost, see docs/operations.md, Lost quorum";
      return problem("quorum", named(groups), `${says}, ${needed} are needed`, advice);
    }
    return warning(
      "quorum",
      named(groups),
      `${says}, ${needed} are needed: the next failure stops all writes`,
      first !== undefined && first.up.length < first.voters.length
        ? "restart the other voters, or replace them"
        : "add members: three voters survive one failure",
    );
  });
}

function checkLeaders(views: readonly GroupView[]): Finding[] {
  // A group without a quorum cannot have a leader, and `checkQuorums` has reported it already.
  const able = views.filter(({ voters, up }) => voters.length > 0 && up.length > voters.length / 2);
  const leaderless = able.filter(({ leaderId }) => leaderId === 0n);
  const findings: Finding[] = [];
  if (leaderless.length > 0) {
    const advice = "an election takes a moment: check again; if this persists, read the logs of the nodes";
    findings.push(problem("leader", named(leaderless), "there is no leader", advice));
  }
  const apart = able
    .filter(({ leaderId }) => leaderId !== 0n)
    .flatMap(({ id, voters, leaderId, reports }) =>
      reports
        .filter((report) => isRunning(report) && report.leaderId !== leaderId)
        // Without terms, it is unknown which of two leaders is the current one.
        .filter((report) => report.leaderId === 0n || report.term !== 0n)
        .map((report) => ({ id, says: followedLeader(report), isVoter: voters.includes(report.processId) })),
    );
  for (const [says, groups] of groupBy(apart, (each) => each.says)) {
    const warn = groups.some(({ isVoter }) => isVoter) ? passing : warning;
    const advice =
      "check again in a moment; if this persists, the leaders cannot reach it: check the network between them";
    findings.push(warn("leader", named(groups), says, advice));
  }
  return findings.length === 0 ? [ok("leader", ALL, "every group has a leader")] : findings;
}

function followedLeader({ processId, leaderId }: GroupReport): string {
  return leaderId === 0n
    ? `node ${processId} knows no leader`
    : `node ${processId} considers node ${leaderId} the leader`;
}

function checkLag(views: readonly GroupView[]): Finding[] {
  const behind = views.flatMap(({ id, voters, reports }) => {
    const commit = reports.reduce((most, report) => maxOf(most, report.commit), 0n);
    // Older versions report neither a term nor an applied index.
    const able = reports.filter((report) => isRunning(report) && report.term !== 0n);
    return able
      .filter(({ processId, applied }) => voters.includes(processId) && commit - applied > MAX_LAG_ENTRIES)
      .map(({ processId, applied }) => ({ id, processId, applied, commit }));
  });
  return [...groupBy(behind, ({ processId }) => processId)].map(([id, groups]) => {
    const applied = groups.reduce((sum, group) => sum + group.applied, 0n);
    const commit = groups.reduce((sum, group) => sum + group.commit, 0n);
    const says = `node ${id} has applied ${applied} of ${commit} entries`;
    return passing("lag", named(groups), says, LAG_ADVICE);
  });
}

function checkSnapshots(views: readonly GroupView[]): Finding[] {
  const receiving = views.flatMap(({ id, voters, leaderId, reports }) => {
    const leader = reports.find(({ processId }) => processId === leaderId);
    const receivers = leader?.snapshotReceivers.filter((receiver) => voters.includes(receiver)) ?? [];
    return receivers.map((receiver) => ({ id, receiver }));
  });
  return [...groupBy(receiving, ({ receiver }) => receiver)].map(([id, groups]) =>
    passing("peer", named(groups), `node ${id} is catching up from a snapshot`, SNAPSHOT_ADVICE),
  );
}

function checkSpread(processes: readonly ProcessReport[], views: readonly GroupView[]): Finding[] {
  const led = views.filter(({ leaderId }) => leaderId !== 0n);
  const uneven = processes.flatMap(({ id, groups }) => {
    if (groups === undefined) return [];
    const leads = led.filter(({ leaderId }) => leaderId === id).length;
    const share = led.reduce((sum, { up }) => sum + (up.includes(id) ? 1 / up.length : 0), 0);
    if (leads <= share * UNEVEN_SHARE + UNEVEN_GROUPS) return [];
    const advice =
      "balance them: placement-center leader balance; nodes do this automatically some time after they start, unless it is disabled";
    const says = `it leads ${leads} of ${led.length} groups, its share is ${Math.round(share)}`;
    return warning("balance", `node ${id}`, says, advice);
  });
  return uneven.length === 0 ? [ok("balance", ALL, "the leaders are spread evenly")] : uneven;
}

/** All groups of a process share one log file. */
function checkSpace(processes: readonly ProcessReport[]): Finding[] {
  return processes
    .filter(({ metrics }) => metrics?.outOfSpace === true)
    .map(({ id, groups }) => {
      const says = `its log is full: it refuses every write to the ${countOf(groups?.led ?? 0, "group")} that it leads`;
      const advice =
        "free space on its disk, or raise the quota of its log (docs/operations.md, Full disk); deletes are still accepted, and their leadership is transferred to processes with free space";
      return problem("space", `node ${id}`, says, advice);
    });
}
