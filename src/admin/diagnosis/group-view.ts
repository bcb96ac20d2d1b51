// Combines the reports of a group's replicas into one view, and names groups in findings.

import { create } from "@bufbuild/protobuf";
import {
  type GroupReport,
  GroupState,
  type ProcessDirectory,
  type ProcessReport,
  ProcessReportSchema,
} from "../../gen/raftnode/host_pb.js";
import type { Member } from "../../gen/raftnode/metrics_pb.js";
import type { Subject } from "./finding.js";
import { allVoters, countVoters, type Voters } from "./majority.js";

export interface HostFacts {
  /** An id of 0 marks an endpoint that does not respond and is not the address of any process. */
  readonly processes: readonly ProcessReport[];
  /** One report per group and process. */
  readonly groups: readonly GroupReport[];
  /** Undefined if no process responds. */
  readonly directory?: ProcessDirectory | undefined;
  /** Where each process has responded that was asked directly. */
  readonly endpoints?: ReadonlyMap<bigint, string>;
}

/** A group as seen by those of its members that respond. */
export interface GroupView extends Voters {
  readonly id: bigint;
  readonly reports: readonly GroupReport[];
  /** Voters that are running, including former ones during joint consensus. */
  readonly up: readonly bigint[];
  /** 0 if there is no leader. */
  readonly leaderId: bigint;
  /** The members according to the leader, or to a replica if there is none. */
  readonly members: readonly Member[];
}

const SHOWN_IDS = 3;

/** Marks a process that did not list its groups in time, so that it does not appear to have none. */
export function withoutLate(report: ProcessReport, late: ReadonlySet<bigint>): ProcessReport {
  if (report.metrics === undefined || !late.has(report.id)) return report;
  const { id, address } = report;
  return create(ProcessReportSchema, { id, address, problem: "it did not list its groups in time" });
}

export function viewsOf(reports: readonly GroupReport[]): GroupView[] {
  return [...Map.groupBy(reports, ({ id }) => id).values()].map(viewOf);
}

function viewOf(reports: readonly GroupReport[]): GroupView {
  const informed = reports.toSorted(
    (a, b) =>
      Number(termOfLeader(b) - termOfLeader(a)) ||
      Number(isLeading(b)) - Number(isLeading(a)) ||
      Number(b.applied - a.applied),
  );
  const best = informed.find((report) => report.voters.length > 0);
  const { voters = [], votersOutgoing = [] } = best ?? {};
  const running = new Set(reports.filter(isRunning).map(({ processId }) => processId));
  return {
    id: reports[0]?.id ?? 0n,
    reports,
    voters,
    votersOutgoing,
    up: allVoters({ voters, votersOutgoing }).filter((id) => running.has(id)),
    leaderId: informed[0]?.leaderId ?? 0n,
    members: best?.members ?? [],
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

/** Returns the report of the replica that claims leadership in the highest term. */
export function leadingReport(reports: readonly GroupReport[]): GroupReport | undefined {
  return reports.filter(isLeading).sort((a, b) => Number(b.term - a.term))[0];
}

/** Whether enough voters run to elect a leader. Also true if no voters are known. */
export function hasMajority(view: GroupView): boolean {
  return view.voters.length === 0 || countVoters(view, view.up).spare >= 0;
}

export function isRunning({ state }: GroupReport): boolean {
  return state === GroupState.RUNNING;
}

/** Whether a removed replica of group 0 has stopped for good. Until then it reports its voters, and can still follow a leader. */
export function isClosedGroup0({ id, state, voters }: GroupReport): boolean {
  return id === 0n && state === GroupState.REMOVED && voters.length === 0;
}

/** Formats groups as `group 7` or `groups 7, 8, 9 and 997 more`. */
export function groupsNamed(ids: readonly bigint[]): string {
  return `${ids.length === 1 ? "group" : "groups"} ${someOf(ids)}`;
}

/** Names each group once, however many reports there are of it. */
export function named(groups: readonly { readonly id: bigint }[]): Subject {
  const ids = [...new Set(groups.map(({ id }) => id))];
  return { subject: groupsNamed(ids), groups: ids };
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
