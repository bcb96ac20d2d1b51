// The operations on whole processes, their plans, and their error.

import type { GroupId, NodeId } from "../../raft/core/types.js";
import { adviceOf, type Remedy, withRemedy } from "../../raft/remedies/remedy.js";
import type { IdOption } from "../../server/process/node-options.js";
import type { ReplicaMove } from "./planner.js";

/** An operation on the processes of a cluster with many groups. */
export type HostOperation<Id = IdOption> =
  /** Makes running processes known to each other, and starts the groups that wait for members on all of them. */
  | { readonly type: "init"; readonly members: readonly { readonly id: Id; readonly address: string }[] }
  /** Adds the listed processes that are new, which need an address, and removes all others. `shrink` is as for `remove`. */
  | {
      readonly type: "set";
      readonly members: readonly { readonly id: Id; readonly address?: string | undefined }[];
      readonly shrink?: boolean | undefined;
    }
  /** Makes a running process known, or ends its draining. No replica moves. */
  | { readonly type: "add"; readonly id: Id; readonly address: string }
  /** Evens out the replicas, and separates those that share a zone. Groups with fewer voters than `replicas` get more. */
  | { readonly type: "rebalance"; readonly replicas?: number | undefined }
  /** Moves all replicas off a process, which stays known but receives no more. */
  | { readonly type: "drain"; readonly id: Id }
  /** Drains a process, running or lost, and forgets it. With `shrink`, replicas that no other process can take are dropped. */
  | { readonly type: "remove"; readonly id: Id; readonly shrink?: boolean | undefined }
  /** Moves all replicas of a process, running or lost, to a new one, and forgets the old one. */
  | { readonly type: "replace"; readonly id: Id; readonly newId: Id; readonly address: string }
  /** Gives all groups the new address of a process. With `force`, it need not respond there. */
  | {
      readonly type: "update";
      readonly id: Id;
      readonly address: string;
      readonly force?: boolean | undefined;
    }
  /** Makes a process a voter in the groups in which it is a learner. */
  | { readonly type: "promote"; readonly id: Id }
  /** Rebuilds the damaged replicas of a process. With `group`, it rebuilds only that one, even if it was deleted. */
  | { readonly type: "rebuild"; readonly id: Id; readonly group?: Id | undefined };

/** The change that an operation makes to one group. */
export interface GroupChange {
  readonly group: GroupId;
  /** Describes the change in the imperative. Groups with the same change have the same text. */
  readonly action: string;
  /** The moves, in order. A move also deletes the data that it leaves behind. */
  readonly moves: readonly ReplicaMove[];
}

/** A group that needs a change that is not possible now. */
export interface GroupProblem {
  readonly group: GroupId;
  readonly problem: string;
}

/** The changes that an operation is about to make. */
export interface HostOperationPlan {
  readonly changes: readonly GroupChange[];
  readonly problems: readonly GroupProblem[];
  /** The number of replicas of each process, now and after the changes. */
  readonly processes: readonly { readonly id: NodeId; readonly before: number; readonly after: number }[];
}

/** An operation on whole nodes that cannot begin or continue. Running it again resumes it. */
export class HostOperationError extends Error {
  override readonly name = "HostOperationError";

  constructor(
    /** `refused` means that the cluster's state does not allow it, and `superseded` that another operation has taken over. */
    readonly reason: "invalidArgument" | "unreachable" | "refused" | "superseded",
    message: string,
  ) {
    super(message);
  }
}

export function invalid(message: string): HostOperationError {
  return new HostOperationError("invalidArgument", message);
}

/** @param fix undefined for the failure of one group, since the operation as a whole has a remedy */
export function refused(problem: string, fix: Remedy | undefined): HostOperationError {
  const message = fix === undefined ? problem : `${problem}: ${adviceOf(fix)}`;
  return withRemedy(new HostOperationError("refused", message), fix);
}

/** Whether an operation takes all replicas off a process. */
export function empties(operation: HostOperation<bigint>, process: NodeId): boolean {
  return ["drain", "remove", "replace", "set"].includes(operation.type) && concerns(operation, process);
}

/** Whether an operation changes or removes the replicas of a process. */
export function concerns(operation: HostOperation<bigint>, process: NodeId): boolean {
  switch (operation.type) {
    case "init":
      return false;
    case "rebalance":
      return true;
    case "set":
      return operation.members.every(({ id }) => id !== process);
    default:
      return operation.id === process;
  }
}

/** Returns the arguments of the command that runs, or resumes, an operation. */
export function commandOf(operation: HostOperation<bigint>): string {
  switch (operation.type) {
    case "rebalance":
      return `member rebalance${operation.replicas === undefined ? "" : ` --replicas ${operation.replicas}`}`;
    case "init":
    case "set": {
      const members = operation.members.map(({ id, address }) => (address ? `${id}=${address}` : id));
      const shrinks = operation.type === "set" && operation.shrink === true;
      return `member ${operation.type} ${members.join(" ")}${shrinks ? " --shrink" : ""}`;
    }
    case "add":
    case "update":
      return `member ${operation.type} ${operation.id} ${operation.address}`;
    case "replace":
      return `member replace ${operation.id} --with ${operation.newId}=${operation.address}`;
    case "remove":
      return `member remove ${operation.id}${operation.shrink === true ? " --shrink" : ""}`;
    case "rebuild":
      return `member rebuild ${operation.id}${operation.group === undefined ? "" : ` --group ${operation.group}`}`;
    default:
      return `member ${operation.type} ${operation.id}`;
  }
}
