// Queries the metrics of all nodes of a cluster: those in --endpoints, and the other members that they know.

import { createClient } from "@connectrpc/connect";
import { hasResponded, type NodeResult } from "../../admin/diagnosis/node-result.js";
import { failureOf } from "../../client/error.js";
import { RaftMetricsService } from "../../gen/raftnode/metrics_pb.js";
import { groupDialer } from "../../protocol/group-dialer.js";
import { addressesOf } from "../../protocol/node-addresses.js";
import type { GroupId } from "../../raft/core/types.js";
import type { PeerDialer } from "../../rpc/dialing/peer-dialer.js";
import { distinctAddresses, isSameAddress } from "../../util/same-address.js";
import type { ClientOptions } from "../arguments.js";
import { withDialer } from "../client-session.js";

const NODE_DEADLINE_MS = 2_000;
/** The deadline for a second attempt if no node responded in time, as on overloaded or distant machines. */
const SECOND_DEADLINE_MS = 10_000;

export interface NodeQuery {
  /** The group to query, if nodes host several. Default 0. */
  readonly group?: GroupId | undefined;
  /** Also queries a member's registered address, which its peers use, if it has responded at a different one. Default false. */
  readonly everyAddress?: boolean;
}

/** Returns the results for the given endpoints, then for the other members. A failed call is a result, not an error. */
export function queryNodes(
  options: ClientOptions,
  { group = 0n, everyAddress = false }: NodeQuery = {},
): Promise<NodeResult[]> {
  const deadlineMs = Math.min(options.deadlineMs, NODE_DEADLINE_MS);
  const patientMs = Math.min(options.deadlineMs - deadlineMs, SECOND_DEADLINE_MS);
  return withDialer(options, async (dialer) => {
    const toGroup = groupDialer(dialer, group);
    const query = (endpoints: readonly string[], timeoutMs = deadlineMs) =>
      Promise.all(endpoints.map((endpoint) => queryNode(toGroup, endpoint, timeoutMs)));
    let results = await query(options.endpoints);
    if (patientMs > 0 && !results.some(hasResponded) && results.some(isLate)) {
      results = await query(options.endpoints, patientMs);
    }
    results = [...results, ...(await query(unqueriedMembers(results, everyAddress)))];
    // A list may still name a node that was removed, so silence there is no finding.
    return [...results, ...(await query(unqueriedNewcomers(results))).filter(hasResponded)];
  });
}

function isLate(result: NodeResult): boolean {
  return !hasResponded(result) && result.reason === "deadlineExceeded";
}

/** Returns the addresses of members that have not been queried yet. */
function unqueriedMembers(results: readonly NodeResult[], includeResponders: boolean): string[] {
  const responded = results.filter(hasResponded);
  const ids = new Set(responded.map(({ metrics }) => metrics.id));
  const known = new Set(results.map(({ endpoint }) => endpoint));
  const others = new Set<string>();
  for (const { metrics } of responded) {
    for (const { id, address } of metrics.membership?.members ?? []) {
      if ((includeResponders || !ids.has(id)) && !known.has(address) && address !== "") others.add(address);
    }
  }
  return [...others];
}

/** Returns the listed addresses that no member has, and that have not been queried yet. A node there may be about to join. */
function unqueriedNewcomers(results: readonly NodeResult[]): string[] {
  const nodes = results.filter(hasResponded).map(({ metrics }) => metrics);
  const known = [...results.map(({ endpoint }) => endpoint), ...addressesOf(nodes).values()];
  const listed = nodes.flatMap(({ addressList }) => addressList?.addresses ?? []);
  return distinctAddresses(listed).filter((address) => !known.some((each) => isSameAddress(each, address)));
}

async function queryNode(dialer: PeerDialer, endpoint: string, timeoutMs: number): Promise<NodeResult> {
  const startedAtMs = Date.now();
  try {
    const client = createClient(RaftMetricsService, dialer.dial(endpoint));
    const metrics = await client.metrics({}, { timeoutMs });
    const clockAheadMs = Number(metrics.nowMs) - (startedAtMs + Date.now()) / 2;
    return { endpoint, metrics, clockAheadMs };
  } catch (error) {
    const { message, reason } = failureOf(error, endpoint, false, () => false);
    return { endpoint, why: message, reason };
  }
}
