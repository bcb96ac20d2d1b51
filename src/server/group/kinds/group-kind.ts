// What differs between the kinds of group. The steps that open a group are the same for all, and ask the kind for these parts.

import type { GroupId } from "../../../raft/core/types.js";
import type { LocalClient } from "../../../raft/routing/local-client.js";
import type { StateMachine } from "../../../raft/runtime/ports/state-machine.js";
import type { RaftNode } from "../../../raft/runtime/raft-node.js";
import type { TaskHealth } from "../../../raft/tasks/task-health.js";
import type { Routes } from "../../../rpc/calls/routing.js";
import type { Cancel } from "../../../util/clock.js";
import type { RaftGroup } from "../../embedded-node.js";
import type { MachineMonitors } from "../../monitoring/machine-monitors.js";
import type { HostProcess } from "../../process/host-process.js";
import type { StateReader } from "../../services/admin-service.js";
import type { MachineVersions } from "../../services/monitoring/metrics-service.js";

export interface GroupKind<M extends StateMachine> {
  openStateMachine(dir: string): M | Promise<M>;
  traitsOf(stateMachine: M): MachineTraits;
  /** @param group what a running group of any kind offers */
  apiOf(group: RaftGroup<M>, client: LocalClient, host: HostProcess): GroupApi<M>;
}

/** What a node needs to know about an open state machine, beyond the runtime's interface. A migration can change the answers. */
export interface MachineTraits {
  /** Whether a start may apply commands again with handlers that were edited since. */
  runsHandlers(): boolean;
  /** Whether a start may need an older snapshot, from which it replays the log. */
  replaysFromSnapshot(): boolean;
  /** Whether a state in memory has had a table or a field that only other releases declare. */
  hadUndeclaredNames(): boolean;
  /** Returns what the caller of a skipped command gets, if the state machine has a result for that. */
  resultOfSkipped(): Uint8Array | undefined;
  /** Returns the format of typed machines that a new member must support. */
  typedFormat(): number;
  /** Whether `write` takes idempotency keys. A typed machine has its own. */
  readonly takesKeys: boolean;
  /** Records the failures of the group's `whileLeader` tasks. */
  readonly leaderTasks: TaskHealth;
  /** Absent if operators cannot read the state. */
  readonly readState?: StateReader;
  /** Absent if the state machine has nothing to report. */
  readonly reports?: MachineReports;
}

/** How a state machine appears in the status and the metrics of its process. */
export interface MachineReports {
  /** Called before the node applies anything. */
  addState(monitors: MachineMonitors): Cancel;
  /** Called once the node runs. */
  addNode(monitors: MachineMonitors, id: GroupId, node: RaftNode): Cancel;
  versions(monitors: MachineMonitors, id: GroupId): MachineVersions;
}

/** What a running group offers. Its routes are built on first use, because clients never call most groups. */
export interface GroupApi<M extends StateMachine> {
  /** The group as the application sees it. */
  readonly group: RaftGroup<M>;
  /** Routes for operators, beside those that every group has. */
  readonly operatorRoutes?: (() => Routes) | undefined;
  /** Routes for the application's clients. They are traced and measured together with its own `routes`. */
  readonly exposedRoutes?: (() => Routes) | undefined;
}
