// Diagnoses nodes with `addresses`, which form and join their cluster by themselves, and say what they wait for.

import type { Member, MetricsResponse } from "../../gen/raftnode/metrics_pb.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { BOOTSTRAP_INDEX } from "../../raft/runtime/membership/membership.js";
import { isSameAddress } from "../../util/same-address.js";
import { remedyForRefusal } from "./endpoint-remedy.js";
import { type Finding, passing, problem } from "./finding.js";
import { hasResponded, type NodeResponse, type NodeResult } from "./node-result.js";

export function usesAddresses(responses: readonly NodeResponse[]): boolean {
  return responses.some(({ metrics }) => metrics.addressList !== undefined);
}

export function isListed(endpoint: string, responses: readonly NodeResponse[]): boolean {
  return responses.some(({ metrics }) =>
    metrics.addressList?.addresses.some((address) => isSameAddress(address, endpoint)),
  );
}

/** Whether a node has restarted before its first commit. It then needs all members, so no advice about a majority helps it. */
export function awaitsAllMembers({ commit, waitingFor }: MetricsResponse): boolean {
  return waitingFor !== undefined && commit === BOOTSTRAP_INDEX;
}

/** Describes nodes of which none takes part in a cluster yet. Other checks have nothing to say about them. */
export function checkForming(results: readonly NodeResult[]): Finding[] {
  const advice = remedy("awaitForming");
  return results.map((result) =>
    hasResponded(result)
      ? problem(
          "joining",
          `node ${result.metrics.id}`,
          result.metrics.waitingFor ?? "it belongs to no cluster yet",
          advice,
        )
      : problem(
          "reachable",
          result.endpoint,
          `no response: ${result.why}`,
          remedyForRefusal(result) ?? advice,
        ),
  );
}

/** A node that joins passes, so that `doctor --wait-ms` waits until it votes. */
export function checkWaiting(responses: readonly NodeResponse[], hasMajority: boolean): Finding[] {
  const usual = hasMajority ? "awaitJoining" : "restoreMajority";
  return responses.flatMap(({ metrics }) => {
    if (metrics.waitingFor === undefined) return [];
    const advice = remedy(awaitsAllMembers(metrics) ? "awaitForming" : usual);
    return passing("joining", `node ${metrics.id}`, metrics.waitingFor, advice);
  });
}

/** Returns a problem if an empty node has taken the address of a member that does not respond. */
export function checkSuccessor(
  { id, address }: Member,
  responses: readonly NodeResponse[],
  hasMajority: boolean,
): Finding | undefined {
  const successor = responses.find(
    ({ metrics: { addressList, membership } }) =>
      isSameAddress(addressList?.advertise, address) && !membership?.members.length,
  );
  if (successor === undefined) return undefined;
  const says = `its data folder is lost or not mounted: the empty node ${successor.metrics.id} runs at its address`;
  return problem(
    "reachable",
    `node ${id}`,
    says,
    remedy(hasMajority ? "awaitReplacement" : "restoreMajority"),
  );
}

/** Returns the other node that responds at the address of a member. */
export function occupantOf(
  { id, address }: Member,
  responses: readonly NodeResponse[],
): MetricsResponse | undefined {
  return responses.find(
    ({ endpoint, metrics }) =>
      metrics.id !== id &&
      (isSameAddress(endpoint, address) || isSameAddress(metrics.addressList?.advertise, address)),
  )?.metrics;
}

/**
 * Returns a problem if the address of a member that does not respond leads to a node with data: a removed one, or another member,
 * as `localhost` and `127.0.0.1` do. The usual advice, to empty the folder at that address, would lose a second member.
 */
export function checkOccupant(
  member: Member,
  responses: readonly NodeResponse[],
  members: readonly Member[],
  hasMajority: boolean,
): Finding | undefined {
  const occupant = occupantOf(member, responses);
  if (occupant === undefined || !usesAddresses(responses)) return undefined;
  const isMember = members.some(({ id }) => id === occupant.id);
  if (!isMember && !occupant.membership?.members.length) return undefined;
  const says = isMember
    ? `no response: its address leads to another member, node ${occupant.id}`
    : `no response: the folder of the removed node ${occupant.id} has returned to its address`;
  const advice = isMember
    ? remedy("sharedAddress", member.id)
    : remedy("returnedFolder", member.id, occupant.id);
  return problem("reachable", `node ${member.id}`, says, hasMajority ? advice : remedy("restoreMajority"));
}
