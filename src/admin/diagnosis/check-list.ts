// Compares the `addresses` of the members with their membership.

import type { Member } from "../../gen/raftnode/metrics_pb.js";
import { nodesNamed } from "../../raft/remedies/nodes-named.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { isSameAddress } from "../../util/same-address.js";
import { type Finding, problem, warning } from "./finding.js";
import { leadersAmong, type NodeResponse } from "./node-result.js";

/** Finds voters that respond neither here nor to their leader, and that a member does not list. They may never start again. */
export function checkUnlistedVoters(
  responses: readonly NodeResponse[],
  members: readonly Member[],
  hasMajority: boolean,
): Finding[] {
  const nodes = responses.map(({ metrics }) => metrics);
  const reached = leadersAmong(responses).flatMap(({ metrics }) =>
    metrics.peers.filter((peer) => peer.recentActive),
  );
  const alive = new Set([
    ...nodes.flatMap(({ id, leaderId }) => [id, leaderId]),
    ...reached.map(({ id }) => id),
  ]);
  const listing = nodes.filter(({ id }) => members.some((member) => member.id === id));
  return members
    .filter(({ id, learner }) => !learner && !alive.has(id))
    .flatMap(({ id, address }) => {
      const omitting = listing.filter(({ addressList }) =>
        addressList?.addresses.every((listed) => !isSameAddress(listed, address)),
      );
      if (omitting.length === 0) return [];
      const lists = `the addresses of ${nodesNamed(omitting.map((node) => node.id))}`;
      const says = `it does not respond, and ${address} is not in ${lists}, but it still counts towards the majority`;
      return warning("members", `node ${id}`, says, remedy("unlistedVoter", id, hasMajority));
    });
}

/** Finds a sole voter that is unready because it may run on a copy. The advice for a moved node would spread the copy's data. */
export function checkCopiedVoter(responses: readonly NodeResponse[]): Finding[] {
  return leadersAmong(responses).flatMap(({ metrics: { id, copyWarning, addressList } }) => {
    if (copyWarning === undefined || addressList === undefined || addressList.addresses.length < 2) return [];
    const says = `it leads alone at ${addressList.advertise}, although its addresses list other nodes, and its folder records another address`;
    return problem("address", `node ${id}`, says, remedy("copiedVoter", id, addressList.advertise));
  });
}
