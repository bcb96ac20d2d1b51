// What a program has of a process that runs many groups, and what it says of them.

import type { GroupId, LogIndex, NodeId, Term } from "../../core/types.js";
import type { Machine } from "../../machine/machine.js";
import type { TypedStateMachine } from "../../machine/typed-state-machine.js";
import type { Impairment } from "../../node/health/impairment.js";
import type { StateMachine } from "../../node/ports.js";
import type { RaftGroup, RunningProcess } from "../embedded-node.js";
import type { GroupOptions } from "../group/group-options.js";
import type { SnapshotBody } from "../group/group-startup.js";
import type { MachineGroup, MachineGroupOptions } from "../group/machine-group.js";
import type { ConsoleMode } from "../http/console-files.js";
import type { IdOption, MembersOption } from "../node-options.js";
import type { GroupState } from "./groups/hosted-groups.js";
import type { BalanceResult } from "./groups/leader-balance.js";
import type { HostOptions } from "./host-options.js";
import type { HostMetricsView } from "./monitoring/host-metrics.js";

/** In `dataDir`, all groups share one log; `groups/7` has the snapshots and the state of group 7. */
export interface RaftHostOptions<M extends StateMachine> extends HostOptions {
  /**
   * What a group is made of. Asked when a group is created, found on the disk at the start, or brought by a peer. `host` is the one
   * that is starting: state machines that split off groups need it.
   */
  readonly group: (groupId: GroupId, host: RaftHost<M>) => GroupOptions<M>;
  /**
   * For so long a process may be silent before its groups hold elections: as long as the election timeout of most groups. Default
   * 1,000.
   */
  readonly electionTimeoutMs?: number | undefined;
  /**
   * Whether this process transfers leadership of groups by itself, so that leaders are spread evenly over the processes. Default
   * true. Where it does, a leader that was chosen by hand does not stay.
   */
  readonly balanceLeaders?: boolean | undefined;
  /** The pages that `http` has for browsers: `on`, `read-only` or `off`. They hold no data. Default `on`. */
  readonly console?: ConsoleMode | undefined;
}

/** The options of `startRaftHost` for groups that run a typed machine. */
export interface MachineHostOptions<M extends Machine> extends Omit<RaftHostOptions<StateMachine>, "group"> {
  /** The machine that groups run. Each group has its own state. */
  readonly machine: M;
  /** Returns further options of a group, such as `onOpen` and `routes`. It is called each time the group is opened. */
  readonly group?:
    | NoInfer<(groupId: GroupId, host: MachineHost<M>) => Partial<MachineGroupOptions<M>>>
    | undefined;
}

/** A process whose groups run a typed machine. */
export type MachineHost<M extends Machine = Machine> = RaftHost<
  TypedStateMachine<M["types"]>,
  MachineGroup<M>
>;

/** The same on each member. */
export interface CreateGroupOptions {
  /** 0 or higher, unique in the cluster, for ever: the id of a removed group is not used again. */
  readonly id: IdOption;
  /**
   * The members that the group begins with, this process among them. Only looked at while it is blank here. Absent: it waits until
   * the leader of the group adds this process, unless it is here already.
   */
  readonly members?: MembersOption | undefined;
  /**
   * The body of a snapshot, which the state machine restores before it starts. Members compare it byte for byte; one that is given
   * none gets it from the leader. Default: a blank state.
   */
  readonly state?: SnapshotBody | undefined;
}

export interface SplitGroupOptions {
  /** The group whose command is being applied. */
  readonly parent: IdOption;
  /** Of the new group: unique in the cluster, and the same on each member. Put it into the command. */
  readonly id: IdOption;
  /** The part of the parent's state that moves, as the body of a snapshot. */
  readonly state: SnapshotBody;
}

export interface GroupView {
  readonly id: GroupId;
  /**
   * - `opening`: its state is being read.
   * - `running`
   * - `removed`: the other members go on without this process; `removeGroup` deletes what is left here.
   * - `failed`: `error` says why. `createGroup` opens it again.
   */
  readonly state: GroupState | "removed";
  readonly error: Error | undefined;
  readonly isLeader: boolean;
  /** Why the replica in this process cannot serve although it runs. Undefined if it can. */
  readonly impairment?: Impairment | undefined;
  /** As it is known here. */
  readonly leaderId: NodeId | undefined;
  /** As it is known here; 0 if it could not be opened, or waits to be added. */
  readonly term: Term;
  /** The last index that is committed, as it is known here, and the last that is applied here; 0 if it could not be opened. */
  readonly commit: LogIndex;
  readonly applied: LogIndex;
  /** The members that this process, as their leader, brings up by a snapshot. */
  readonly snapshotReceivers: readonly NodeId[];
  /** Nothing happens in it, and nothing is sent until something does. */
  readonly isAsleep: boolean;
  /** The members, as they are known here; none if it could not be opened. */
  readonly voters: readonly NodeId[];
  readonly learners: readonly NodeId[];
  /** Where the group reaches each member. */
  readonly addresses: ReadonlyMap<NodeId, string>;
  /** Identifies the members and the state that the group began with here. Undefined: unknown. */
  readonly bootstrapId: bigint | undefined;
  /** Processes whose replicas have another bootstrap id. */
  readonly mismatchedPeers: readonly NodeId[];
}

export interface RaftHost<M extends StateMachine, Group = RaftGroup<M>> extends RunningProcess {
  readonly id: NodeId;
  readonly clusterId: string;
  /**
   * Begins a group, or joins one. To be called on each member, in any order; again, also after a crash: the same group.
   * @throws RaftNodeError `invalidArgument` for members that make no sense; StorageFault: `removed` if the group was removed here,
   *   others when its files are damaged; what `group` and the state machine throw. Nothing is left open.
   */
  createGroup(options: CreateGroupOptions): Promise<Group>;
  /**
   * Creates a group with the voters and learners of `parent`, from inside the parent's `apply`. The command is not acknowledged
   * before the new group is durable here, even if the promise is not awaited. A state machine that writes to disk must await it
   * before it deletes the part that moves. If the command is applied again, the new group stays as it is.
   * @throws RaftNodeError `invalidArgument` outside of the parent's `apply`. If the promise rejects, the parent fails here.
   */
  splitGroup(options: SplitGroupOptions): Promise<void>;
  /** Undefined: it is not open here. */
  group(id: IdOption): Group | undefined;
  /** All that are here, in the order of their ids. */
  groups(): readonly GroupView[];
  /**
   * Stops the member of a group that runs here and deletes its data. The others are not notified: first remove this member
   * from the group, by `node.removeNode` on the leader. The group returns only when its leader adds this process as a learner.
   */
  removeGroup(id: IdOption): Promise<void>;
  /**
   * Transfers leadership, now, of the groups that others should lead and can. Those that others lead are theirs: to be called on
   * each process.
   */
  balanceLeaders(): Promise<BalanceResult>;
  /** Adds up all groups: takes a millisecond for a thousand. */
  metrics(): HostMetricsView;
  /** Resolves if no group can go on: a write to the log has failed, for one. The process should end. */
  readonly fatal: Promise<Error>;
}
