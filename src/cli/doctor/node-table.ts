// Formats node metrics for `status`.

import type { MetricsResponse } from "../../gen/service_pb.js";
import { formatTable, toJsonLine } from "../output.js";
import { roleName } from "../roles.js";

export type NodeAnswer =
  | { readonly endpoint: string; readonly metrics: MetricsResponse }
  | {
      readonly endpoint: string;
      readonly id?: bigint;
      /** Shown instead of a role. Absent if the node did not respond. */
      readonly state?: string;
      readonly problem: string;
    };

const NUMBERS = ["id", "term", "leader", "first", "last", "commit", "applied", "snapshot"];

export function nodeTable(answers: readonly NodeAnswer[]): string[] {
  const rows = answers.map((answer) => [answer.endpoint, ...cellsOf(answer)]);
  const heading = ["endpoint", "id", "role", ...NUMBERS.slice(1), "version"];
  const table = formatTable(heading, rows, new Set(NUMBERS));
  const problems = answers.flatMap((answer) =>
    "problem" in answer ? [answer.problem] : impairmentOf(answer.metrics),
  );
  return problems.length === 0 ? table : [...table, "", ...problems];
}

function impairmentOf({ id, impairment }: MetricsResponse): string[] {
  return impairment === "" ? [] : [`node ${id} cannot serve: ${impairment}`];
}

function cellsOf(answer: NodeAnswer): string[] {
  if ("problem" in answer) return [String(answer.id ?? ""), answer.state ?? "no response"];
  const { metrics } = answer;
  return [
    String(metrics.id),
    roleName(metrics.role),
    String(metrics.term),
    metrics.leaderId === 0n ? "none" : String(metrics.leaderId),
    String(metrics.firstIndex),
    String(metrics.lastIndex),
    String(metrics.commit),
    String(metrics.applied),
    String(metrics.snapshotIndex),
    metrics.version,
  ];
}

/** Formats one node as a labelled line, for streamed output that cannot be aligned as a table. */
export function nodeLine(answer: NodeAnswer, width: number): string {
  const endpoint = answer.endpoint.padEnd(width);
  if ("problem" in answer) return `${endpoint}  no response: ${answer.problem}`;
  const { id, role, term, leaderId, lastIndex, commit, applied } = answer.metrics;
  const leader = leaderId === 0n ? "none" : String(leaderId);
  return `${endpoint}  node ${id}  ${roleName(role)}  term ${term}  leader ${leader}  last ${lastIndex}  commit ${commit}  applied ${applied}`;
}

export function nodeJson(answer: NodeAnswer): string {
  if ("problem" in answer) return toJsonLine(answer);
  const { $typeName, $unknown, role, membership, peers, ...numbers } = answer.metrics;
  return toJsonLine({
    endpoint: answer.endpoint,
    ...numbers,
    role: roleName(role),
    members: membership?.members.map(({ id, address, learner }) => ({ id, address, learner })) ?? [],
    peers: peers.map(({ $typeName: _type, $unknown: _rest, ...peer }) => peer),
  });
}
