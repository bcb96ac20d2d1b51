// The interface and options of a process that runs many groups.

import type { Machine } from "../database/machine.js";
import type { MachineGroup, MachineGroupOptions } from "../database/server/machine-group.js";
import type { TypedStateMachine } from "../database/typed-state-machine.js";
import type { GroupId, LogIndex, NodeId } from "../raft/core/types.js";
import type { StateMachine } from "../raft/runtime/ports/state-machine.js";
import type { RaftGroup, RunningProcess } from "../server/embedded-node.js";
import type { GroupOptions } from "../server/group/group-options.js";
import type { SnapshotBody } from "../server/group/group-startup.js";
import type { GroupView } from "../server/host/groups/group-view.js";
import type { BalanceResult } from "../server/host/groups/leader-balance.js";
import type { PendingSplit } from "../server/host/groups/split.js";
import type { HostMetricsView } from "../server/host/monitoring/host-metrics.js";
import type { CreateGroupOptions, PlacedGroup, PlaceGroupOptions } from "../server/host/place-group.js";
import { HOST_OPTION_NAMES, type HostOptions } from "../server/process/host-options.js";
import type { IdOption, MembersOption } from "../server/process/node-options.js";

/**
 * The options of `startRaftHost` for state machines of your own. All groups share one log in `dataDir`, and `groups/7`
 * holds the snapshots and state of group 7.
 */
export interface RaftHostOptions<M extends StateMachine> extends HostOptions {
  /**
   * Returns the options of a group. It is called when a group is created, found on disk at startup, or introduced by a peer.
   * State machines that split off groups need `host`, which may still be starting.
   */
  readonly group: (groupId: GroupId, host: RaftHost<M>) => GroupOptions<M>;
  /**
   * How long a process may be silent before its groups hold elections. Set it to the election timeout of most groups. Default
   * 1,000.
   */
  readonly electionTimeoutMs?: number | undefined;
  /**
   * Whether this process transfers leadership automatically to spread leaders evenly over the processes. This also undoes manual
   * leader transfers. Default true.
   */
  readonly balanceLeaders?: boolean | undefined;
  /** A label for the failure domain of this process, such as a rack. Placement keeps a group's voters in different zones. */
  readonly zone?: string | undefined;
  /**
   * The initial processes of the cluster, on which `createGroup` may place replicas. Processes that share a group, or were added
   * with `member add`, are known without it. A process that was removed stays removed.
   */
  readonly peers?: MembersOption | undefined;
}

/** The options of `startRaftHost` for groups that run a typed machine. */
export interface MachineHostOptions<M extends Machine> extends Omit<RaftHostOptions<StateMachine>, "group"> {
  /** The machine that groups run. Each group has its own state. */
  readonly machine: M;
  /** What each group serves to other programs, unless `group` returns another list. Default: nothing. */
  readonly expose?: MachineGroupOptions<M>["expose"];
  /** Returns further options of a group, such as `onOpen` and `routes`. It is called each time the group is opened. */
  readonly group?:
    | NoInfer<(groupId: GroupId, host: MachineHost<M>) => Partial<MachineGroupOptions<M>>>
    | undefined;
}

export const RAFT_HOST_OPTION_NAMES: readonly string[] = [
  ...HOST_OPTION_NAMES,
  ...Object.keys({
    machine: true,
    expose: true,
    group: true,
    electionTimeoutMs: true,
    balanceLeaders: true,
    zone: true,
    peers: true,
  } satisfies Record<Exclude<keyof MachineHostOptions<Machine>, keyof HostOptions>, true>),
];

/**
 * A node whose groups run a typed machine.
 * @interface
 */
export type MachineHost<M extends Machine = Machine> = RaftHost<
  TypedStateMachine<M["types"]>,
  MachineGroup<M>
>;

/** The options of `RaftHost.splitGroup`. */
export interface SplitGroupOptions {
  /** The group whose command is being applied. */
  readonly parent: IdOption;
  /**
   * The entry of that command, as `apply` has got it: the `Command`, or the second argument of `MemoryState.apply`. The new group's
   * id is derived from it.
   */
  readonly entry: { readonly index: LogIndex };
  /**
   * The id that a command from version 0.15.0 or earlier contains. Pass it as long as a log may hold such a command. Default, and
   * for 0: the derived id.
   */
  readonly child?: IdOption | undefined;
  /** The part of the parent's state that moves, as the body of a snapshot. */
  readonly state: SnapshotBody;
}

/** A running node that hosts many Raft groups, as returned by `startRaftHost`. */
export interface RaftHost<M extends StateMachine, Group = RaftGroup<M>> extends RunningProcess {
  /** The node's id. */
  readonly id: NodeId;
  /** The name of the cluster. */
  readonly clusterId: string;
  /**
   * Creates a group on `replicas` of the known processes, in different zones where possible. One call on any process is enough,
   * and it resolves when a majority of the replicas is durable. If the group exists, the call returns its current members.
   * @throws RaftNodeError `invalidArgument` if too few processes are known or the group was removed, `deadlineExceeded` if too
   *   few processes respond
   */
  createGroup(options: PlaceGroupOptions): Promise<PlacedGroup<Group>>;
  /**
   * Creates a group or joins one. Call it on every member, in any order. Repeating the call, even after a crash, returns the same
   * group. If it fails, nothing is left open.
   * @throws RaftNodeError `invalidArgument` for invalid members
   * @throws StorageFault `removed` if the group was removed here, or another StorageFault if its files are damaged
   * @throws any error that the `group` option or the state machine throws
   */
  createGroup(options: CreateGroupOptions): Promise<Group>;
  /**
   * Creates a group with the voters and learners of `parent`, from inside the parent's `apply`. It continues at the command's index
   * and term, and knows the parent's idempotency keys. The command is not acknowledged before the new group is durable here, even if
   * the promise is not awaited. A state machine that writes to disk must await it before it deletes the part that moves. If the entry
   * is applied again, the new group stays as it is.
   * @throws RaftNodeError `invalidArgument` unless the parent is applying `entry`. If the promise rejects, the parent fails here.
   */
  splitGroup(options: SplitGroupOptions): PendingSplit;
  /** Returns a group, or undefined if it is not open in this process. */
  group(id: IdOption): Group | undefined;
  /** Returns the status of all groups in this process, ordered by id. */
  groups(): readonly GroupView[];
  /**
   * Stops the local member of a group and deletes its data. The other members are not notified, so first call `node.removeNode`
   * on the leader. The group only comes back if its leader adds this process as a learner.
   */
  removeGroup(id: IdOption): Promise<void>;
  /**
   * Deletes a group and its data in the whole cluster. One call on any process is enough, and it needs no majority. It is safe to
   * repeat.
   * @returns the processes that did not confirm the deletion. They delete their replicas when they can be reached again.
   * @throws RaftNodeError `invalidArgument` for group 0
   */
  deleteGroup(id: IdOption): Promise<{ readonly pending: readonly NodeId[] }>;
  /**
   * Transfers leadership now to each group's preferred leader, if that is ready. It only affects groups that this process leads,
   * so call it on every process.
   */
  balanceLeaders(): Promise<BalanceResult>;
  /** Returns the metrics summed over all groups. Takes about a millisecond per thousand groups. */
  metrics(): HostMetricsView;
  /** Resolves when all groups have stopped because of an error, such as a failed log write. The process should then exit. */
  readonly fatal: Promise<Error>;
}
