// Decides which replicas move where. It is a pure function of the processes and the groups' members.

import type { GroupId, NodeId } from "../../raft/core/types.js";

/** A process, as the planner sees it. */
export interface PlannedProcess {
  readonly id: NodeId;
  /** The voters of a group are kept in different zones. A process without a zone counts as a zone of its own. */
  readonly zone?: string | undefined;
  /** An `active` process may gain and lose replicas, a `leaving` one loses all, and a `frozen` or unlisted one keeps what it has. */
  readonly state: "active" | "leaving" | "frozen";
}

/** A group, as the planner sees it. */
export interface PlannedGroup {
  readonly id: GroupId;
  readonly voters: readonly NodeId[];
  readonly learners?: readonly NodeId[] | undefined;
  /** Whether its replicas move only when their process is leaving. Default false. */
  readonly pinned?: boolean | undefined;
}

/** A replica that moves between processes. */
export interface ReplicaMove {
  readonly group: GroupId;
  /** 0 if the group gains a replica. */
  readonly from: NodeId;
  /** 0 if the group loses a replica, because no process can take it. */
  readonly to: NodeId;
  readonly learner: boolean;
}

/** The goals of `planReplicas`, besides emptying the processes that are leaving. */
export interface PlanOptions {
  /** Separates voters that share a zone, and evens out the replicas per process as far as zones allow. Default false. */
  readonly rebalance?: boolean | undefined;
  /** Adds voters to groups that have fewer, while there are processes for them. Default 0. */
  readonly replicas?: number | undefined;
}

interface Host {
  readonly id: NodeId;
  readonly zone: string | NodeId;
  readonly state: PlannedProcess["state"];
  /** Every replica that has been here, including those that have moved on. */
  readonly replicas: Replica[];
  load: number;
}

interface Replica {
  readonly group: PlannedGroup;
  /** All replicas of the group, including this one. */
  readonly siblings: Replica[];
  readonly learner: boolean;
  readonly origin: Host | undefined;
  host: Host | undefined;
}

/**
 * Plans the moves that empty the leaving nodes and reach the given goals. Each replica moves at most once, and never to a
 * process that is a member of its group now, so the moves can run in any order.
 */
export function planReplicas(
  processes: readonly PlannedProcess[],
  groups: readonly PlannedGroup[],
  { rebalance = false, replicas: minVoters = 0 }: PlanOptions = {},
): ReplicaMove[] {
  const hosts = new Map<NodeId, Host>(
    processes.map(({ id, zone, state }) => [id, { id, zone: zone || id, state, replicas: [], load: 0 }]),
  );
  const active = [...hosts.values()].filter(({ state }) => state === "active");
  const replicas = groups.flatMap((group) => replicasOf(group, hosts, Math.min(minVoters, processes.length)));
  for (const replica of replicas) {
    if (replica.host === undefined || replica.host.state === "leaving")
      move(replica, bestHost(replica, active));
  }
  if (rebalance) {
    for (const replica of replicas) separate(replica, active);
    while (evenOut(active));
  }
  return replicas
    .filter(({ origin, host }) => origin !== host)
    .map(({ group, origin, host, learner }) => ({
      group: group.id,
      from: origin?.id ?? 0n,
      to: host?.id ?? 0n,
      learner,
    }));
}

function replicasOf(group: PlannedGroup, hosts: ReadonlyMap<NodeId, Host>, minVoters: number): Replica[] {
  const siblings: Replica[] = [];
  const add = (id: NodeId | undefined, learner: boolean): void => {
    const origin: Host | undefined =
      id === undefined ? id : (hosts.get(id) ?? { id, zone: id, state: "frozen", replicas: [], load: 0 });
    const replica: Replica = { group, siblings, learner, origin, host: undefined };
    siblings.push(replica);
    move(replica, origin);
  };
  for (const id of group.voters) add(id, false);
  for (const id of group.learners ?? []) add(id, true);
  for (let voters = group.voters.length; voters < minVoters; voters += 1) add(undefined, false);
  return siblings;
}

function move(replica: Replica, to: Host | undefined): void {
  if (replica.host !== undefined) replica.host.load -= 1;
  replica.host = to;
  if (to === undefined) return;
  to.load += 1;
  to.replicas.push(replica);
}

function isFree(replica: Replica, host: Host): boolean {
  return replica.siblings.every(
    (other) => other === replica || (other.host !== host && other.origin !== host),
  );
}

/** Counts the other voters of the group that would share a zone with this replica on `host`. */
function neighbours(replica: Replica, host: Host): number {
  if (replica.learner) return 0;
  let count = 0;
  for (const other of replica.siblings) {
    const stays = other.host?.state !== "leaving";
    if (other !== replica && !other.learner && stays && other.host?.zone === host.zone) count += 1;
  }
  return count;
}

/** Returns the least loaded process among those with the fewest neighbours. */
function bestHost(replica: Replica, active: readonly Host[]): Host | undefined {
  let best: Host | undefined;
  let fewest = Number.POSITIVE_INFINITY;
  for (const host of active) {
    if (!isFree(replica, host)) continue;
    const count = neighbours(replica, host);
    if (count < fewest || (count === fewest && best !== undefined && host.load < best.load)) {
      best = host;
      fewest = count;
    }
  }
  return best;
}

/** If the replica shares a zone needlessly, moves the voter of that zone whose process is the most loaded. */
function separate(replica: Replica, active: readonly Host[]): void {
  const { host, group, siblings } = replica;
  if (host?.state !== "active" || group.pinned === true || neighbours(replica, host) === 0) return;
  const [crowded = replica] = siblings
    .filter((other) => !other.learner && other.host?.zone === host.zone && other.host.state === "active")
    .sort((a, b) => (b.host?.load ?? 0) - (a.host?.load ?? 0));
  const to = bestHost(crowded, active);
  if (to !== undefined && neighbours(crowded, to) < neighbours(replica, host)) move(crowded, to);
}

/** Moves replicas from the most loaded processes to the least loaded. Returns whether any moved, which may allow further moves. */
function evenOut(active: readonly Host[]): boolean {
  const byLoad = [...active];
  const full = new Set<Host>();
  // Each pair of processes scans the donor's replicas only once.
  const scanned = new Map(active.map((host) => [host, new Map<Host, number>()]));
  const take = (from: Host, to: Host): boolean => {
    const positions = scanned.get(to);
    let at = positions?.get(from) ?? 0;
    let found: Replica | undefined;
    for (; found === undefined && at < from.replicas.length; at += 1) {
      const replica = from.replicas[at];
      if (replica !== undefined && canMove(replica, from, to)) found = replica;
    }
    positions?.set(from, at);
    if (found !== undefined) move(found, to);
    return found !== undefined;
  };
  let hasMoved = false;
  for (;;) {
    byLoad.sort((a, b) => b.load - a.load);
    const to = byLoad.findLast((host) => !full.has(host));
    if (to === undefined) return hasMoved;
    if (byLoad.some((from) => from.load > to.load + 1 && take(from, to))) hasMoved = true;
    else full.add(to);
  }
}

function canMove(replica: Replica, from: Host, to: Host): boolean {
  if (replica.host !== from || replica.group.pinned === true || !isFree(replica, to)) return false;
  return neighbours(replica, to) <= neighbours(replica, from);
}
