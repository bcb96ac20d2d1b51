// Diagnoses nodes with `addresses`, which form and join their cluster by themselves, and say what they wait for.

import type { Member } from "../../gen/service_pb.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { isSameAddress } from "../../util/same-address.js";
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

/** Describes nodes of which none has a membership. Other checks have nothing to say about them. */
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
      : problem("reachable", result.endpoint, `no response: ${result.why}`, advice),
  );
}

/** A node that joins passes, so that `doctor --wait-ms` waits until it votes. */
export function checkWaiting(responses: readonly NodeResponse[], hasMajority: boolean): Finding[] {
  const advice = remedy(hasMajority ? "awaitJoining" : "restoreMajority");
  return responses.flatMap(({ metrics: { id, waitingFor } }) =>
    waitingFor === undefined ? [] : passing("joining", `node ${id}`, waitingFor, advice),
  );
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

/**
 * Returns a problem if the address of a member that does not respond leads to another member, as `localhost` and `127.0.0.1` do.
 * The usual advice, to empty the folder at that address, would lose a second member.
 */
export function checkOccupant(
  { id, address }: Member,
  responses: readonly NodeResponse[],
  members: readonly Member[],
): Finding | undefined {
  const occupant = responses.find(
    ({ endpoint, metrics }) =>
      isSameAddress(endpoint, address) && members.some(({ id }) => id === metrics.id),
  );
  if (occupant === undefined) return undefined;
  const says = `no response: its address leads to another member, node ${occupant.metrics.id}`;
  return problem("reachable", `node ${id}`, says, remedy("sharedAddress", id));
}
