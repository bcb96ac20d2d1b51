// The result of querying a node for its metrics.

import { maxOf } from "../core/types.js";
import { type MetricsResponse, Role } from "../gen/service_pb.js";

export interface NodeAnswer {
  readonly endpoint: string;
  readonly metrics: MetricsResponse;
  /** How far the node's clock is ahead of this machine's. Accurate to half the round-trip time. */
  readonly clockAheadMs: number;
}

export interface NodeFailure {
  readonly endpoint: string;
  readonly why: string;
  /** A machine-readable reason. */
  readonly reason?: string;
}

export type NodeResult = NodeAnswer | NodeFailure;

export function hasAnswered(asked: NodeResult): asked is NodeAnswer {
  return "metrics" in asked;
}

/** Returns the leaders of the newest term; there must never be two. An isolated former leader may not know that it was deposed. */
export function leadersAmong(answers: readonly NodeAnswer[]): readonly NodeAnswer[] {
  const newest = newestTerm(answers);
  return answers.filter(({ metrics }) => metrics.role === Role.LEADER && metrics.term === newest);
}

export function newestTerm(answers: readonly NodeAnswer[]): bigint {
  return answers.reduce((newest, { metrics }) => maxOf(newest, metrics.term), 0n);
}
