// Diagnoses nodes that list what their callers may do, but do not limit them to that list.

import type { MetricsResponse } from "../../gen/raftnode/metrics_pb.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { type Finding, warning } from "./finding.js";

export function checkOpenAccess(responses: readonly { readonly metrics: MetricsResponse }[]): Finding[] {
  return responses.flatMap(({ metrics: { id, openAccess } }) => {
    if (openAccess === undefined) return [];
    const says = `${openAccess}, so its callers can read and change all data, whatever expose, routes and allowedOrigins allow`;
    return warning("access", `node ${id}`, says, remedy("limitCallers"));
  });
}
