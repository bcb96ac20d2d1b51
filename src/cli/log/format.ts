// Formats a Raft log as text and as JSON.

import { countOf } from "../../admin/diagnosis/finding.js";
import type { HardState } from "../../gen/eraftpb_pb.js";
import type { MembershipRecord } from "../../gen/records/raft_pb.js";
import { adviceOf, remedy } from "../../raft/remedies/remedy.js";
import { describeLostBatch, summarizeBatch } from "../../raft/storage/log/loading/batch-summary.js";
import type { LogInspector } from "../../raft/storage/tools/inspect-log.js";
import type { LogItem } from "../../raft/storage/tools/log-items.js";
import { membersOf } from "../../raft/storage/tools/member-roles.js";
import type { LogReport } from "../../raft/storage/tools/verify-log.js";
import { toJsonLine } from "../output.js";
import { entryTypeName, summarizePayload } from "./payload.js";
import { typedCommandFields } from "./typed-entry.js";

const UNKNOWN = "unknown (damaged)";
const MAX_SHOWN_GROUPS = 20;

/** Formats the log's metadata and any problems with it. */
export function formatHeader(inspector: LogInspector): string[] {
  const { identity, formatVersion, boundary, lastIndex, hardState, membership, snapshot } = inspector.records;
  const metadata = snapshot?.metadata;
  const fileLines = [
    `file        ${inspector.path}, ${inspector.fileBytes} bytes${holderText(inspector)}`,
    `identity    ${identity === undefined ? UNKNOWN : `node ${identity.nodeId} of cluster ${identity.clusterId}`}, format version ${formatVersion ?? UNKNOWN}`,
    ...lostBatchLines(inspector),
  ];
  if (needsGroup(inspector))
    return [...fileLines, `groups      ${groupList(inspector)}: select one with --group to see its log`];
  return [
    ...fileLines,
    ...groupLines(inspector),
    `boundary    ${boundary === undefined ? UNKNOWN : `index ${boundary.index}, term ${boundary.term}: earlier entries are in the state`}`,
    `last index  ${lastIndex ?? UNKNOWN}`,
    `hard state  ${hardState === undefined ? UNKNOWN : hardStateText(hardState)}`,
    `snapshot    ${metadata === undefined ? "the log was never replaced by a snapshot" : `index ${metadata.index}, term ${metadata.term}: the log was replaced by it`}`,
    ...membershipLines(membership),
    ...inspector.problems.map(({ place, problem }) => `DAMAGED     ${place}: ${problem}`),
    "",
  ];
}

/** Whether the inspector shows an unused, undamaged group 0 of a file that holds other groups. */
export function needsGroup({ groupId, groups, records, problems }: LogInspector): boolean {
  const { lastIndex, membership } = records;
  const isUnused = lastIndex === 0n && membership !== undefined && membersOf(membership).length === 0;
  return groupId === 0n && isUnused && problems.length === 0 && groups.groupIds.length > 0;
}

function lostBatchLines({ lostBatch }: LogInspector): string[] {
  return lostBatch === undefined ? [] : [`last batch  ${describeLostBatch(lostBatch)}`];
}

/** Returns no lines if the log has only group 0. */
function groupLines(inspector: LogInspector): string[] {
  if (inspector.groups.groupIds.length === 0) return [];
  return [`group       ${inspector.groupId}; besides group 0 the file holds ${groupList(inspector)}`];
}

function groupList({ groups: { groupIds } }: LogInspector): string {
  const shown = groupIds.slice(0, MAX_SHOWN_GROUPS).join(", ");
  const more = groupIds.length > MAX_SHOWN_GROUPS ? ` and ${groupIds.length - MAX_SHOWN_GROUPS} more` : "";
  return `${shown}${more}`;
}

function holderText({ holderPid }: LogInspector): string {
  return holderPid === undefined ? ", not in use" : `, in use by process ${holderPid}`;
}

function hardStateText({ term, vote, commit }: HardState): string {
  return `term ${term}, vote ${vote === 0n ? "none" : vote}, commit ${commit}`;
}

function membershipLines(membership: MembershipRecord | undefined): string[] {
  if (membership === undefined) return [`members     ${UNKNOWN}`];
  const members = membersOf(membership);
  if (members.length === 0) return ["members     none: the node waits to be added"];
  return members.map(({ id, address, role }, at) => {
    const label = at === 0 ? `members     as of index ${membership.index}: ` : " ".repeat(12);
    return `${label}${id} ${address ?? "(address unknown)"} ${role}`;
  });
}

/** Formats an entry or a damaged record as one line. */
export function itemToRow(item: LogItem): string {
  if (item.kind === "damage") return `DAMAGED  ${item.place}: ${item.problem}`;
  const { entry, recordBytes, standing } = item;
  const mark = standing === "committed" ? "" : `  [${standing}]`;
  const cells = [
    String(entry.index).padStart(10),
    `term ${entry.term}`.padEnd(10),
    entryTypeName(entry.entryType).padEnd(7),
    `${recordBytes} B`.padStart(9),
  ];
  return `${cells.join("  ")}  ${summarizePayload(entry)}${mark}`;
}

export function itemToJson(item: LogItem): string {
  if (item.kind === "damage") return toJsonLine(item);
  const { entry, recordBytes, standing } = item;
  return toJsonLine({
    kind: "entry",
    index: entry.index,
    term: entry.term,
    type: entryTypeName(entry.entryType),
    recordBytes,
    dataBytes: entry.data.length,
    standing,
    summary: summarizePayload(entry),
    ...typedCommandFields(entry),
  });
}

export function headerToJson(inspector: LogInspector): string {
  return toJsonLine({ kind: "log", ...headerOf(inspector) });
}

/** Damaged values are `null`. No field is ever absent. */
function headerOf(inspector: LogInspector): object {
  const { path, groupId, groups, fileBytes, holderPid, lostBatch, records, problems } = inspector;
  const { identity, formatVersion, boundary, firstIndex, lastIndex, hardState, membership, snapshot } =
    records;
  return {
    file: path,
    fileBytes,
    inUseBy: holderPid ?? null,
    clusterId: identity?.clusterId ?? null,
    nodeId: identity?.nodeId ?? null,
    formatVersion: formatVersion ?? null,
    batchToRestore: lostBatch === undefined ? null : summarizeBatch(lostBatch),
    group: groupId,
    otherGroups: groups.groupIds,
    boundary: boundary ?? null,
    firstIndex: firstIndex ?? null,
    lastIndex: lastIndex ?? null,
    hardState: hardState ? { term: hardState.term, vote: hardState.vote, commit: hardState.commit } : null,
    snapshot: snapshot?.metadata ? { index: snapshot.metadata.index, term: snapshot.metadata.term } : null,
    membership: membership ? { index: membership.index, members: membersOf(membership) } : null,
    problems,
  };
}

export function reportToText(inspector: LogInspector, report: LogReport, kind: "verify" | "stats"): string[] {
  const verdict =
    report.problemCount === 0
      ? `valid: ${checkedText(inspector, report)}, all pages and checksums are correct`
      : `${countOf(report.problemCount, "problem")} in ${inspector.path}`;
  const problems = report.problems.map(({ place, problem }) => `  ${place}: ${problem}`);
  const left = report.problemCount - report.problems.length;
  const more = left > 0 ? [`  and ${left} more`] : [];
  const advice = report.problemCount === 0 ? [] : [`what to do: ${adviceOf(remedy("damagedFolder"))}`];
  if (kind === "verify") return [verdict, ...problems, ...more, ...lostBatchLines(inspector), ...advice];
  const stats = needsGroup(inspector) ? [] : statsLines(report);
  return [...formatHeader(inspector), ...stats, verdict, ...problems, ...more];
}

function checkedText(inspector: LogInspector, { entries, otherGroups }: LogReport): string {
  if (otherGroups === 0) return `${entries} entries`;
  if (needsGroup(inspector)) return `the entries of ${countOf(otherGroups, "group")}`;
  return `${entries} entries, and those of ${countOf(otherGroups, "other group")}`;
}

function statsLines({
  entries,
  committed,
  uncommitted,
  leftovers,
  byType,
  recordBytes,
  pages,
  terms,
}: LogReport): string[] {
  const average = entries === 0 ? 0 : Math.round(recordBytes.total / entries);
  return [
    `entries     ${entries}: ${committed} committed, ${uncommitted} after the commit index on disk; ${leftovers} ` +
      "obsolete records await deletion",
    `types       ${byType.normal} commands, ${byType.empty} empty, ${byType.membership} membership changes`,
    `bytes       ${recordBytes.total} in records: smallest ${recordBytes.smallest}, average ${average}, largest ${recordBytes.largest}`,
    ...(pages === undefined
      ? []
      : [`pages       ${pages.usedPages} used, ${pages.freePages} free, ${pages.pageBytes} bytes each`]),
    ...terms.map(({ term, from, to }) => `term        ${term}: entries ${from} to ${to}`),
  ];
}

export function reportToJson(inspector: LogInspector, report: LogReport): string {
  const { problems, problemCount, otherGroups: _, ...rest } = report;
  return toJsonLine({
    ...headerOf(inspector),
    ...rest,
    pages: report.pages ?? null,
    sound: problemCount === 0,
    problemCount,
    problems,
  });
}
