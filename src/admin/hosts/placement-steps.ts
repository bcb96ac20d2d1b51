// Chooses the moves of the operations that place replicas. It adds to the planner what a real cluster needs: the rules of group 0,
// learners that become voters, and refusals.

import { ProcessState } from "../../gen/raftnode/host_pb.js";
import type { GroupId, NodeId } from "../../raft/core/types.js";
import { nodesNamed } from "../../raft/remedies/nodes-named.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { groupsNamed } from "../diagnosis/group-view.js";
import {
  type ClusterGroup,
  type ClusterState,
  canReceive,
  leftGroup0,
  silentProcesses,
} from "./cluster-state.js";
import { commandOf, concerns, type HostOperation, type HostOperationError, refused } from "./operation.js";
import { type PlannedProcess, planReplicas, type ReplicaMove } from "./planner.js";

type Placing = Extract<HostOperation<bigint>, { type: "rebalance" | "drain" | "remove" | "set" }>;

export interface PlacedMembers extends ClusterGroup {
  readonly voters: readonly NodeId[];
  readonly learners: readonly NodeId[];
}

export interface Placement {
  readonly moves: readonly ReplicaMove[];
  /** Set if the moves do not reach the goal, because no process can take some replicas. */
  readonly refusal: HostOperationError | undefined;
}

/** @throws HostOperationError `refused` if a process that is needed does not respond */
export function placeReplicas(
  operation: Placing,
  groups: readonly PlacedMembers[],
  state: ClusterState,
): Placement {
  const rebalance = operation.type === "rebalance";
  const replicas = (rebalance && operation.replicas) || 0;
  const processes = processesOf(operation, state);
  const pinned = groups.map(({ id, voters, learners }) => ({ id, voters, learners, pinned: id === 0n }));
  const planned = Map.groupBy(planReplicas(processes, pinned, { rebalance, replicas }), ({ group }) => group);
  const mayShrink = "shrink" in operation && operation.shrink === true;
  const outcomes = groups.map((group) => {
    const first = planned.get(group.id) ?? [];
    const isShort = votersAfter(group, first) < Math.max(replicas, group.voters.length);
    const moves =
      group.id === 0n || (isShort && group.learners.length > 0)
        ? withLearners(group, processes, replicas)
        : first;
    const voters = votersAfter(group, moves);
    // `member add` makes every new process a learner of group 0, so such a learner needs no successor.
    const drops = moves.filter(({ to, learner }) => to === 0n && !(learner && group.id === 0n));
    const isBlocked = drops.length > 0 && (!mayShrink || voters === 0);
    return {
      id: group.id,
      moves: isBlocked ? [] : moves,
      voters,
      drop: drops[0],
      isLacking: isBlocked || voters < replicas,
    };
  });
  const lacking = outcomes.filter(({ isLacking }) => isLacking);
  const moves = outcomes.flatMap((outcome) => outcome.moves);
  if (lacking.length === 0) return { moves, refusal: undefined };
  const from = lacking.find(({ drop }) => drop !== undefined)?.drop?.from;
  const mayDrop = lacking.every(({ voters }) => voters > 0);
  return { moves, refusal: noRoom(operation, state, { groups: lacking.map(({ id }) => id), from, mayDrop }) };
}

function processesOf(operation: Placing, state: ClusterState): PlannedProcess[] {
  const rebalance = operation.type === "rebalance";
  return [...state.processes].map(([id, { entry, isUp }]) => {
    if (rebalance && !isUp && entry.state === ProcessState.ACTIVE)
      throw refused(`node ${id} does not respond`, remedy("needNode", id));
    const isLeaving = rebalance ? entry.state === ProcessState.DRAINING : concerns(operation, id);
    return {
      id,
      zone: entry.zone,
      state: isLeaving ? "leaving" : canReceive(state, id) ? "active" : "frozen",
    };
  });
}

function votersAfter({ voters }: PlacedMembers, moves: readonly ReplicaMove[]): number {
  const ofVoters = moves.filter(({ learner }) => !learner);
  return ofVoters.reduce(
    (count, { from, to }) => count + Number(from === 0n) - Number(to === 0n),
    voters.length,
  );
}

/** Plans one group so that its learners can become voters. They are preferred, because they have the data. */
function withLearners(
  group: PlacedMembers,
  processes: readonly PlannedProcess[],
  replicas: number,
): ReplicaMove[] {
  const { id, voters, learners } = group;
  const barred = leftGroup0(group);
  const candidates = processes
    .filter((process) => process.state === "leaving" || !barred.includes(process.id))
    .sort((a, b) => Number(learners.includes(b.id)) - Number(learners.includes(a.id)));
  const leaving = candidates.filter(
    (process) => process.state === "leaving" && learners.includes(process.id),
  );
  return [
    ...planReplicas(candidates, [{ id, voters }], { replicas }),
    ...leaving.map((process) => ({ group: id, from: process.id, to: 0n, learner: true })),
  ];
}

interface Shortage {
  readonly groups: readonly GroupId[];
  /** A process whose replicas have nowhere to go. Undefined if the groups only need more voters. */
  readonly from: NodeId | undefined;
  /** False if a group would be left without a voter. */
  readonly mayDrop: boolean;
}

function noRoom(
  operation: Placing,
  state: ClusterState,
  { groups, from, mayDrop }: Shortage,
): HostOperationError {
  const dropping =
    from === undefined || !mayDrop
      ? undefined
      : operation.type === "set"
        ? operation
        : ({ type: "remove", id: from } as const);
  const shrinking = dropping && commandOf({ ...dropping, shrink: true }).split(" ");
  const what = from === undefined ? "more voters of" : `the replicas of node ${from} in`;
  const barred = groups.includes(0n) ? state.groups.flatMap(leftGroup0) : [];
  const why = barred.length === 0 ? "" : ` (${nodesNamed(barred)} left group 0, and cannot return to it)`;
  return refused(
    `no other running node can take ${what} ${groupsNamed(groups)}${why}`,
    remedy("makeRoom", { down: silentProcesses(state), shrinking }),
  );
}
