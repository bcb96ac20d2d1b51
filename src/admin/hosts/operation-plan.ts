// Turns an operation and the state of the cluster into a change for each group. Moves that an earlier operation left unfinished
// come first, so any operation leaves the groups with the members that were intended.

import { GroupState, ProcessState } from "../../gen/raftnode/host_pb.js";
import type { Member } from "../../gen/raftnode/metrics_pb.js";
import type { GroupId, NodeId } from "../../raft/core/types.js";
import { isSameAddress } from "../../util/same-address.js";
import { isRunning } from "../diagnosis/group-view.js";
import {
  type ClusterGroup,
  type ClusterState,
  canReceive,
  isEmpty,
  leftGroup0,
  leftoversOf,
  separateReplicasOf,
  silentProcesses,
} from "./cluster-state.js";
import {
  concerns,
  empties,
  type GroupChange,
  type GroupProblem,
  type HostOperation,
  type HostOperationError,
  type HostOperationPlan,
} from "./operation.js";
import { type PlacedMembers, type Placement, placeReplicas } from "./placement-steps.js";
import type { ReplicaMove } from "./planner.js";

export interface PlannedChange extends GroupChange {
  /** The processes that run a replica, the leader first. */
  readonly replicas: readonly NodeId[];
  /** The processes whose data of the group is deleted before the moves. */
  readonly leftovers: readonly NodeId[];
  /** The processes whose empty replica of the group is deleted. The group needs no leader for that. */
  readonly empty?: readonly NodeId[];
  /** An address to change before the moves. */
  readonly update: Extract<Operation, { type: "update" }> | undefined;
  /** The voters of a group that waits for its first members. */
  readonly initial?: Extract<Operation, { type: "init" }>["members"];
}

export interface TaskPlan extends HostOperationPlan {
  readonly changes: readonly PlannedChange[];
  /** The moves of earlier operations that have not finished, including those of groups without a leader. */
  readonly unfinished: readonly ReplicaMove[];
}

type Operation = HostOperation<bigint>;

/** A group as it will be once its unfinished moves are done. */
interface Layout extends PlacedMembers {
  readonly members: readonly Member[];
  readonly resumed: readonly ReplicaMove[];
}

type Step = ReplicaMove | GroupProblem;

interface Steps {
  readonly moves: readonly Step[];
  /** Why the operation cannot be completed once these steps are done. */
  readonly refusal?: HostOperationError | undefined;
}

/**
 * @param state has the directory entries that the operation sets
 * @throws HostOperationError `refused` if the operation cannot succeed with these processes
 */
export function planOperation(operation: Operation, state: ClusterState): TaskPlan {
  const recorded = Map.groupBy(state.lastOperation?.moves ?? [], ({ group }) => group);
  const groups = operation.type === "add" ? [] : state.groups;
  const layouts = groups.flatMap((group) => layoutOf(group, recorded.get(group.id) ?? [], state) ?? []);
  const leaderless = groups.filter(({ members }) => members === undefined);
  const { moves, refusal } = stepsOf(operation, layouts, state);
  const steps = Map.groupBy(moves, ({ group }) => group);
  // Empty replicas are all that is left of a group that was deleted while they were added, or that has never started.
  const isAllSeen = silentProcesses(state).length === 0;
  const unused = new Set(
    leaderless.filter(
      ({ reports }) =>
        isAllSeen && reports.every((report) => isEmpty(report) || report.state === GroupState.REMOVED),
    ),
  );
  const problems = leaderless
    .filter((group) => !unused.has(group))
    .filter((group) => isAffected(operation, group))
    .map(
      ({ id }): GroupProblem => ({
        group: id,
        problem: "there is no leader",
      }),
    );
  const changes = layouts.flatMap((layout) => {
    const own = steps.get(layout.id) ?? [];
    problems.push(...own.filter((step) => "problem" in step));
    const groupMoves = [...layout.resumed, ...own.filter((step) => "from" in step)];
    const clash = clashOf(operation, layout, groupMoves);
    if (clash === undefined) return taskOf(operation, layout, groupMoves) ?? [];
    problems.push(clash);
    return [];
  });
  if (operation.type === "init") changes.push(...leaderless.flatMap((group) => initOf(operation, group)));
  for (const group of unused) changes.push(...cleanupOf(operation, group));
  if (refusal !== undefined && changes.length === 0) throw refusal;
  return {
    changes,
    problems,
    processes: countReplicas(state, changes),
    unfinished: [
      ...layouts.flatMap(({ resumed }) => resumed),
      ...leaderless.flatMap(({ id }) => recorded.get(id) ?? []),
    ],
  };
}

function layoutOf(
  group: ClusterGroup,
  recorded: readonly ReplicaMove[],
  state: ClusterState,
): Layout | undefined {
  const { members } = group;
  if (members === undefined) return undefined;
  const isLearner = new Map(members.map(({ id, learner }) => [id, learner]));
  const resumed: ReplicaMove[] = [];
  for (const { from, to, learner } of recorded) {
    const hasStarted = to !== 0n && (isLearner.has(to) || from === 0n);
    const isDone = isLearner.has(to) && !isLearner.has(from) && (learner || isLearner.get(to) === false);
    const isBarred = leftGroup0(group).includes(to);
    if (!hasStarted || isDone || (isBarred && !isLearner.has(to))) continue;
    const isLeaving = state.processes.get(to)?.entry.state !== ProcessState.ACTIVE;
    if (isBarred || (isLearner.has(from) && !canReceive(state, to))) {
      resumed.push({ group: group.id, from: to, to: 0n, learner: isLearner.get(to) === true });
      isLearner.delete(to);
    } else if (!isLeaving || isLearner.has(to)) {
      // A learner that was meant to vote counts as a voter, so that a voter replaces it if its process is leaving.
      if (!isLeaving) resumed.push({ group: group.id, from, to, learner });
      isLearner.delete(from);
      isLearner.set(to, learner);
    }
  }
  const idsWith = (learner: boolean): NodeId[] =>
    [...isLearner.keys()].filter((id) => isLearner.get(id) === learner);
  return { ...group, members, resumed, voters: idsWith(false), learners: idsWith(true) };
}

function isAffected(operation: Operation, { id, reports }: ClusterGroup): boolean {
  const live = reports.filter(({ state }) => state !== GroupState.REMOVED);
  if (operation.type === "rebuild" && operation.group !== undefined) return id === operation.group;
  return live.some(({ processId, voters, learners }) =>
    [processId, ...voters, ...learners].some((process) => concerns(operation, process)),
  );
}

/** A move would delete the data of a separate group with this id, and a drain would overlook it. Only removing its node gives it up. */
function clashOf(
  operation: Operation,
  layout: Layout,
  moves: readonly ReplicaMove[],
): GroupProblem | undefined {
  const isInTheWay = (id: NodeId): boolean => {
    if (operation.type !== "rebalance" && concerns(operation, id)) return operation.type === "drain";
    return moves.some(({ from, to }) => from === id || to === id);
  };
  const holder = separateReplicasOf(layout).find(isInTheWay);
  if (holder === undefined) return undefined;
  return { group: layout.id, problem: `node ${holder} has a separate group with this id` };
}

/** A group that is missing on a listed process, or knows any member, may exist already and be waiting for its leader. */
function initOf(
  { members }: Extract<Operation, { type: "init" }>,
  { id: group, reports }: ClusterGroup,
): PlannedChange[] {
  const replicas = members.map(({ id }) => id);
  const blank = reports.filter(
    (report) => isRunning(report) && report.voters.length === 0 && report.term === 0n,
  );
  if (!replicas.every((id) => blank.some(({ processId }) => processId === id))) return [];
  const action = `start with the voters ${replicas.join(", ")}`;
  return [{ group, action, moves: [], replicas, leftovers: [], update: undefined, initial: members }];
}

function emptyReplicasOf(operation: Operation, { id, members = [], reports }: ClusterGroup): NodeId[] {
  return reports
    .filter((report) => id !== 0n && isEmpty(report) && empties(operation, report.processId))
    .map(({ processId }) => processId)
    .filter((process) => members.every((member) => member.id !== process));
}

function cleanupOf(operation: Operation, group: ClusterGroup): PlannedChange[] {
  const empty = emptyReplicasOf(operation, group);
  if (empty.length === 0) return [];
  const action = empty.map(emptyAction).join(", then ");
  return [{ group: group.id, action, moves: [], replicas: [], leftovers: [], empty, update: undefined }];
}

function emptyAction(id: NodeId): string {
  return `delete the empty replica on node ${id}`;
}

function stepsOf(operation: Operation, layouts: readonly Layout[], state: ClusterState): Steps {
  switch (operation.type) {
    case "rebalance":
      return placeReplicas(operation, layouts, state);
    case "drain":
    case "remove":
    case "set": {
      const placement = placeReplicas(operation, layouts, state);
      if (placement.refusal !== undefined) throw placement.refusal;
      return placement;
    }
    case "replace":
      return replacementOf(operation.id, operation.newId, layouts, state);
    case "promote": {
      const learning = layouts.filter(({ learners }) => learners.includes(operation.id));
      return { moves: learning.map(({ id }) => ({ group: id, from: 0n, to: operation.id, learner: false })) };
    }
    case "rebuild":
      return { moves: layouts.flatMap((layout) => rebuildOf(layout, operation.id, operation.group)) };
    default:
      return { moves: [] };
  }
}

/** Where the new process cannot succeed the old one, because it votes already or has left group 0, another one does. */
function replacementOf(from: NodeId, to: NodeId, layouts: readonly Layout[], state: ClusterState): Placement {
  const moves: ReplicaMove[] = [];
  const others: Layout[] = [];
  for (const layout of layouts) {
    const { id: group, voters, learners } = layout;
    const learner = learners.includes(from);
    if (!learner && !voters.includes(from)) continue;
    if (!voters.includes(to) && !leftGroup0(layout).includes(to)) moves.push({ group, from, to, learner });
    else if (learner) moves.push({ group, from, to: 0n, learner });
    else others.push(layout);
  }
  const placement = placeReplicas({ type: "remove", id: from }, others, state);
  return { ...placement, moves: [...moves, ...placement.moves] };
}

function rebuildOf(
  { id: group, voters, learners, reports, resumed }: Layout,
  id: NodeId,
  named: GroupId | undefined,
): Step[] {
  const learner = learners.includes(id);
  if ((named ?? group) !== group || !(learner || voters.includes(id)) || resumed.some(({ to }) => to === id))
    return [];
  const replica = reports.find(({ processId }) => processId === id);
  if (replica?.state === GroupState.FAILED && !replica.damaged) {
    const problem =
      "the replica has failed, but is not damaged: fix the cause, or have the program call removeGroup first";
    return [{ group, problem }];
  }
  // Unless the operator names the group, a missing replica may just not be open yet.
  const isGone = replica === undefined ? named !== undefined : replica.state === GroupState.REMOVED;
  if (!isGone && replica?.damaged !== true) return [];
  if (group === 0n) return [{ group, problem: "group 0 cannot be rebuilt in place: use `member replace`" }];
  return [
    { group, from: id, to: 0n, learner },
    { group, from: 0n, to: id, learner },
  ];
}

function taskOf(
  operation: Operation,
  layout: Layout,
  moves: readonly ReplicaMove[],
): PlannedChange | undefined {
  const leftovers = leftoversOf(layout).filter(
    (id) => concerns(operation, id) || moves.some(({ to }) => to === id),
  );
  const old = operation.type === "update" ? layout.members.find(({ id }) => id === operation.id) : undefined;
  const update =
    operation.type === "update" && old && !isSameAddress(old.address, operation.address)
      ? operation
      : undefined;
  const empty = emptyReplicasOf(operation, layout);
  const actions = [
    ...empty.map(emptyAction),
    ...(update ? [`change the address of node ${update.id} from ${old?.address} to ${update.address}`] : []),
    ...leftovers.map((id) => `delete the data of the removed replica on node ${id}`),
    ...moves.map(actionOf),
  ];
  if (actions.length === 0) return undefined;
  const replicas = layout.reports.filter(isRunning).map(({ processId }) => processId);
  return { group: layout.id, action: actions.join(", then "), moves, replicas, leftovers, empty, update };
}

function actionOf({ from, to, learner }: ReplicaMove): string {
  const role = learner ? "learner" : "voter";
  if (from === 0n) return `make node ${to} a ${role}`;
  return to === 0n ? `remove ${role} ${from}` : `replace ${role} ${from} with node ${to}`;
}

function countReplicas(
  { processes, groups }: ClusterState,
  changes: readonly GroupChange[],
): TaskPlan["processes"] {
  const counts = new Map([...processes.keys()].map((id) => [id, { id, before: 0, after: 0 }]));
  const movesOf = new Map(changes.map(({ group, moves }) => [group, moves]));
  for (const { id: group, members = [] } of groups) {
    const before = members.map(({ id }) => id);
    const after = new Set(before);
    for (const { from, to } of movesOf.get(group) ?? []) after.add(to).delete(from);
    for (const count of before.flatMap((id) => counts.get(id) ?? [])) count.before += 1;
    for (const count of [...after].flatMap((id) => counts.get(id) ?? [])) count.after += 1;
  }
  return [...counts.values()]
    .filter(({ id, before }) => before > 0 || processes.get(id)?.entry.state !== ProcessState.REMOVED)
    .sort((a, b) => Number(a.id - b.id));
}
