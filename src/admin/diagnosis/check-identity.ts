// Checks that all nodes belong to one cluster, and that each member is a single process at its registered address.

import type { Member, Membership, MetricsResponse } from "../../gen/raftnode/metrics_pb.js";
import { type Remedy, remedy } from "../../raft/remedies/remedy.js";
import { BOOTSTRAP_INDEX } from "../../raft/runtime/membership/membership.js";
import { isSameAddress, isWildcardAddress } from "../../util/same-address.js";
import { occupantOf, usesAddresses } from "./check-joining.js";
import { byCluster, includeTwins, remedyForClusters } from "./clusters.js";
import { type Finding, problem, warning } from "./finding.js";
import { isMajorityInPlace, type Presence, remedyForMajority } from "./lost-majority.js";
import { votersOf } from "./majority.js";
import { hasResponded, leadersAmong, type NodeResponse, type NodeResult } from "./node-result.js";

/** Returns a problem if the nodes belong to several clusters. Other checks are meaningless then, because node ids are per cluster. */
export function checkClusterIds(responses: readonly NodeResponse[]): Finding | undefined {
  const clusters = byCluster(responses, ({ metrics }) => metrics);
  if (clusters.length <= 1) return undefined;
  const hasTwins = includeTwins(responses);
  const numberOf = (response: NodeResponse): string =>
    hasTwins ? ` (cluster ${clusters.findIndex((some) => some.includes(response)) + 1})` : "";
  const each = responses
    .map((response) => `${response.endpoint} belongs to ${response.metrics.clusterId}${numberOf(response)}`)
    .join(", ");
  const writes = hasTwins ? clusters.map((some, at) => `; cluster ${at + 1} ${describeWrites(some)}`) : [];
  return problem(
    "identity",
    "cluster",
    `the endpoints belong to different clusters: ${each}${writes.join("")}`,
    remedyForClusters(responses),
  );
}

/** Says what a cluster began with, how far it has come, and whether it still accepts writes. */
function describeWrites(cluster: readonly NodeResponse[]): string {
  const nodes = cluster.map(({ metrics }) => metrics);
  if (nodes.some(({ identity }) => identity?.manyGroups))
    return "has its own writes in the groups that `status` lists for its endpoints";
  const { commit, term } = nodes.reduce((newest, node) => (node.commit > newest.commit ? node : newest));
  // A stored commit index can lag. Only the entry after the bootstrap is sure to be a leader's empty one.
  const hasEntries = nodes.some(({ lastIndex }) => lastIndex > BOOTSTRAP_INDEX + 1n);
  if (commit <= BOOTSTRAP_INDEX)
    return hasEntries ? "reports no commit, but its log may have acknowledged writes" : "reports no writes";
  const isRestored = nodes.some(({ identity }) => identity?.restoredFrom || identity?.rehearsal);
  const origin = isRestored ? "began with a backup, " : "";
  const hasLeader = nodes.some(({ leaderId }) => leaderId !== 0n);
  return `${origin}has its own writes up to index ${commit} (term ${term}), and ${hasLeader ? "accepts more" : "has no leader"}`;
}

/** Finds node ids that two processes use, whether both responded here or another node received messages from both. */
export function checkDuplicates(results: readonly NodeResult[]): Finding[] {
  const responses = results.filter(hasResponded);
  const found = new Map<bigint, string>();
  for (const { metrics } of responses) {
    for (const id of metrics.duplicateNodes)
      found.set(id, `two processes run as this node: node ${metrics.id} receives messages from both`);
  }
  for (const { endpoint, metrics } of responses) {
    const other = responses.find(
      (response) =>
        response.metrics.id === metrics.id && response.metrics.incarnation !== metrics.incarnation,
    );
    if (other === undefined || metrics.incarnation === "" || other.metrics.incarnation === "") continue;
    const where = [endpoint, other.endpoint].sort().join(" and ");
    const copy = [{ endpoint, metrics }, other].find((each) => each.metrics.copyWarning !== undefined);
    const cause = copy === undefined ? "" : `; ${copy.endpoint} reports: ${copy.metrics.copyWarning}`;
    found.set(metrics.id, `two processes run as this node: ${where}${cause}`);
  }
  return [...found].map(([id, says]) => problem("identity", `node ${id}`, says, remedy("duplicateNode")));
}

export function checkSuspensions(responses: readonly NodeResponse[]): Finding[] {
  return responses.flatMap(({ metrics: { id, identity } }) =>
    identity?.suspendedBy ? suspendedNode(`node ${id}`, id, identity.suspendedBy) : [],
  );
}

export function suspendedNode(subject: string, id: bigint, by: bigint): Finding {
  const says = `node ${id} is suspended, because node ${by} knows it with another data folder`;
  return problem("identity", subject, says, remedy("suspended", id));
}

/** Finds members that were restored from different backups. */
export function checkOrigins(responses: readonly NodeResponse[]): Finding[] {
  // A jump makes its index the origin, so a node that has applied less is only waiting for the snapshot.
  const jumps = responses.filter(({ metrics }) => metrics.stateOrigin <= metrics.applied);
  const restored = responses.filter(
    ({ metrics }) =>
      metrics.stateOrigin !== 0n && jumps.every((jumped) => jumped.metrics.stateOrigin <= metrics.applied),
  );
  const alike = Map.groupBy(restored, ({ metrics }) => metrics.stateOrigin);
  if (alike.size <= 1) return [];
  const each = [...alike.values()].map((some) => some.map(({ metrics }) => `node ${metrics.id}`).join(", "));
  return [
    problem(
      "identity",
      "cluster",
      `the nodes were restored differently, and have different data: ${each.join(" | ")}`,
      remedy("restoredDifferently"),
    ),
  ];
}

/** The bootstrap information that one replica of a group reports. */
export interface ReplicaBootstrap {
  readonly id: bigint;
  /** 0 if unknown. */
  readonly bootstrapId: bigint;
  readonly mismatchedPeers: readonly bigint[];
}

/** Describes which replicas of a group were bootstrapped differently. Returns undefined if they all agree. */
export function bootstrapMismatch(replicas: readonly ReplicaBootstrap[]): string | undefined {
  const known = replicas.filter(({ bootstrapId }) => bootstrapId !== 0n);
  const sides = [...Map.groupBy(known, ({ bootstrapId }) => bootstrapId).values()].map((side) =>
    side.map(({ id }) => id),
  );
  // A node's own response takes precedence over what its peers remember about it.
  const silent = known
    .flatMap(({ mismatchedPeers }) => mismatchedPeers)
    .filter((peer) => replicas.every(({ id }) => id !== peer));
  if (silent.length > 0) sides.push(silent);
  if (sides.length <= 1) return undefined;
  const each = sides.map((ids) => [...new Set(ids)].map((id) => `node ${id}`).join(", "));
  return `the replicas were bootstrapped with different members or initial states, so their logs are unrelated: ${each.join(" | ")}`;
}

export function checkBootstrap(responses: readonly NodeResponse[]): Finding[] {
  const says = bootstrapMismatch(responses.map(({ metrics }) => metrics));
  return says === undefined ? [] : [problem("identity", "cluster", says, remedy("bootstrappedDifferently"))];
}

/**
 * A member counts as moved or silent only if the cluster cannot reach it, because this client may see different addresses than
 * the cluster's own network does.
 */
export function presenceOfMembers(results: readonly NodeResult[], members: readonly Member[]): Presence {
  const responses = results.filter(hasResponded);
  const silent = new Set(results.filter((each) => !hasResponded(each)).map(({ endpoint }) => endpoint));
  const leader = leadersAmong(responses)[0]?.metrics;
  const ids = members.map(({ id }) => id);
  const responds = (id: bigint): boolean => responses.some(({ metrics }) => metrics.id === id);
  // A member forgets a leader that it has not heard for an election timeout, and a leader without a majority steps down.
  const followsHidden = ({ metrics: { id, leaderId } }: NodeResponse): boolean =>
    ids.includes(id) && leaderId !== 0n && !responds(leaderId);
  const isLeaderHidden = leader === undefined && responses.some(followsHidden);
  const hidden = ids.filter((id) => !responds(id) && (isLeaderHidden || hears(leader, id, silent)));
  const moved = new Map<bigint, string>();
  const occupants = new Map<bigint, bigint>();
  for (const member of members) {
    const { id, address } = member;
    const occupant = occupantOf(member, responses);
    if (occupant !== undefined) occupants.set(id, occupant.id);
    const found = responses.find(({ metrics }) => metrics.id === id);
    if (found === undefined || (isLeaderHidden && followsHidden(found))) continue;
    const isReached =
      leader?.id === id
        ? responses.length === 1 || mayBeReachedAt(address, leader, responses)
        : leader?.peers.find((peer) => peer.id === id)?.recentActive === true;
    // A member's former address may belong to another node by now.
    const isElsewhere =
      silent.has(address) || responses.some((other) => other.endpoint === address && other.metrics.id !== id);
    const actual = found.metrics.addressList?.advertise ?? found.endpoint;
    if (isElsewhere && !isReached && !isSameAddress(actual, address)) moved.set(id, actual);
  }
  const running = ids.filter((id) => responds(id) || hidden.includes(id));
  const absent = ids.filter((id) => !running.includes(id));
  const empty = running.filter((id) =>
    responses.some(({ metrics }) => metrics.id === id && !metrics.membership?.members.length),
  );
  const learners = members.filter(({ learner }) => learner).map(({ id }) => id);
  return {
    moved,
    running,
    hidden,
    isLeaderHidden,
    silent: absent,
    usesAddresses: usesAddresses(responses),
    occupants,
    empty,
    learners,
  };
}

/** A leader probes a peer that has just failed, but also a slow one. Through a tunnel, nothing tells the two apart. */
function hears(leader: MetricsResponse | undefined, id: bigint, silent: ReadonlySet<string>): boolean {
  const peer = leader?.peers.find((each) => each.id === id);
  const isTunnel = leader?.membership?.members.some((own) => own.id === leader.id && silent.has(own.address));
  return peer?.recentActive === true && (peer.state !== "Probe" || isTunnel === true);
}

/** A sole voter leads even if its folder records a wrong address, as after a restore with another node's. Nobody can join it then. */
function mayBeReachedAt(address: string, leader: MetricsResponse, all: readonly NodeResponse[]): boolean {
  const { id, addressList, membership, peers } = leader;
  if (peers.some((peer) => peer.id !== id && peer.recentActive)) return true;
  if (addressList !== undefined) return isSameAddress(addressList.advertise, address);
  // A learner that hears the leader responds to it at that address. One that is not stuck may just have started.
  const members = membership?.members ?? [];
  const stuck = all.filter(({ metrics }) => metrics.leaderId === id && metrics.stuck !== undefined);
  return !isSoleVoter(id, members) || stuck.every(({ metrics }) => metrics.id === id);
}

function isSoleVoter(id: bigint, members: readonly Member[]): boolean {
  return members.every((member) => member.id === id || member.learner);
}

/**
 * Finds members that run at a different address than the membership names.
 * @param hasMajority whether the membership can be changed
 */
export function checkAddresses(
  members: readonly Member[],
  presence: Presence,
  hasMajority: boolean,
): Finding[] {
  return members.flatMap(({ id, address }) => {
    const found = presence.moved.get(id);
    if (found === undefined) return [];
    const occupant = presence.occupants?.get(id);
    const there = occupant === undefined ? "nothing" : `node ${occupant}`;
    const says = `it runs at ${found}, but the membership names ${address}, where ${there} responds`;
    return problem(
      "address",
      `node ${id}`,
      says,
      remedyForSwap(members, presence) ??
        (hasMajority
          ? remedy("updateAddress", id, found, isSoleVoter(id, members))
          : remedyForMajority(presence)),
    );
  });
}

/**
 * Finds voters that are needed for an election, but look for another voter at its former address. The new one is in the entries that
 * they lack, so they cannot respond to the node that has these entries.
 */
export function checkMissedMoves(
  responses: readonly NodeResponse[],
  membership: Membership,
  presence: Presence,
): Finding[] {
  if (responses.some(({ metrics }) => metrics.leaderId !== 0n)) return [];
  const voters = membership.members.filter(({ id, learner }) => !learner && presence.running.includes(id));
  const missed = voters.flatMap((outdated) => {
    const known = responses.find(({ metrics }) => metrics.id === outdated.id)?.metrics.membership?.members;
    return voters.flatMap((moved) => {
      const former = known?.find(({ id }) => id === moved.id)?.address ?? moved.address;
      return moved === outdated || isSameAddress(former, moved.address) ? [] : { outdated, moved, former };
    });
  });
  const running = presence.running.filter((id) => missed.every(({ outdated }) => outdated.id !== id));
  if (isMajorityInPlace(votersOf(membership), { ...presence, running })) return [];
  return missed.map(({ outdated, moved: { id, address }, former }) => {
    const says = `node ${outdated.id} has missed its move, so the two disagree about its address, and elect no leader`;
    return problem("address", `node ${id}`, says, remedy("missedMove", former, address, outdated.address));
  });
}

/** A wildcard works while all nodes share a machine, so it is no problem by itself. A member may be listed once for each group. */
export function checkWildcards(members: readonly Member[]): Finding[] {
  const wildcards = members.filter(({ address }) => isWildcardAddress(address));
  return [...new Map(wildcards.map(({ id, address }) => [id, address]))].map(([id, address]) => {
    const says = `its address ${address} is a wildcard, so nodes on other hosts dial themselves`;
    return warning("address", `node ${id}`, says, remedy("wildcardAddress", id, isSoleVoter(id, members)));
  });
}

/** Members that only have each other's addresses cannot be updated one by one, because two members cannot share an address. */
function remedyForSwap(members: readonly Member[], { moved }: Presence): Remedy | undefined {
  const own = members.filter(({ id }) => moved.has(id));
  const isSwap = [...moved.values()].every((found) =>
    own.some(({ address }) => isSameAddress(address, found)),
  );
  return isSwap ? remedy("swappedFolders", [...moved.keys()]) : undefined;
}
