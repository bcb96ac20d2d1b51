// What a caller of RaftNode may meet. The code says what may be concluded about a proposal that failed.

import type { DropReason, LogIndex, NodeId } from "../core/types.js";

/**
 * | code | what is certain about a proposal | what to do |
 * | --- | --- | --- |
 * | `notLeader` | not applied, never will be | go to `leaderHint` |
 * | `proposalDropped` | not applied, never will be | see `reason`; mostly: retry shortly |
 * | `outcomeUnknown` | may or may not be applied, now or later | read before writing again, unless repeating is harmless |
 * | `deadlineExceeded` | as `outcomeUnknown` | likewise |
 * | `aborted` | as `outcomeUnknown` | the caller's own signal fired |
 * | `nodeStopped` | as `outcomeUnknown` if it was already taken in | use another node |
 * | `inboxFull` | not applied, never will be | slow down, then retry |
 * | `noSpace` | not applied, never will be | make room: delete, wait for compaction, enlarge disk or quota |
 * | `tooLarge` | not applied, never will be | send less |
 * | `invalidArgument` | not applied, never will be | mend the request |
 * | `membershipRefused` | not applied, never will be | the message says why; some have a `force` |
 * | `notMember` | not applied, never will be | use another node: this one was removed, or waits to be added |
 * | `noLeader` | (reads) not served | retry until there is one |
 * | `readDropped` | (reads) not served: the state was being replaced, or the node failed | retry, if need be elsewhere |
 */
export type RaftNodeErrorCode =
  | "notLeader"
  | "proposalDropped"
  | "outcomeUnknown"
  | "deadlineExceeded"
  | "aborted"
  | "nodeStopped"
  | "inboxFull"
  | "noSpace"
  | "tooLarge"
  | "invalidArgument"
  | "membershipRefused"
  | "notMember"
  | "noLeader"
  | "readDropped";

/** Why a node cannot start: it was removed from its group, which its own disk remembers. */
export class NodeRemoved extends Error {
  override readonly name = "NodeRemoved";

  constructor(
    readonly id: NodeId,
    /** Of the membership change. */
    readonly index: LogIndex,
  ) {
    super(
      `node ${id} was removed from its group by the membership change at index ${index} and must not start again: ` +
        "the group goes on without it. To bring this machine back, add it to the group as a new node, with an id " +
        "that was never used and an empty data folder",
    );
  }
}

/** Why a node stops whose data folder lacks votes or log entries that it has acknowledged to its group. */
export class DataLossDetected extends Error {
  /** The old name of the class: programs and searches of logs know it. */
  override readonly name = "MemoryLost";

  constructor(
    readonly id: NodeId,
    /** How that was noticed: a clause without a full stop. */
    problem: string,
  ) {
    super(
      `node ${id} has lost data that its group relies on: ${problem}. Its data folder was emptied, or replaced by an ` +
        "older copy; if the node went on, the group could lose acknowledged writes. If the right folder still exists, " +
        "start the node with that. Otherwise never start it with this one again: put a new node in its place, " +
        "with an id that was never used and an empty data folder",
    );
  }
}

/** Why a node stops that began with other members or another state than most of its group, and has data that it must not discard. */
export class BootstrapMismatch extends Error {
  override readonly name = "BootstrapMismatch";

  constructor(
    readonly id: NodeId,
    /** The nodes that agree with each other. */
    readonly majority: readonly NodeId[],
  ) {
    super(
      `node ${id} was bootstrapped with other members or another initial state than nodes ${majority.join(", ")}, ` +
        "so their logs are unrelated. Its data is unchanged. If the data of those nodes is right, replace this member " +
        "with an empty one; if this node's is right, stop the others and recover the group from this one " +
        "(docs/groups.md, Members that began differently)",
    );
  }
}

/** @deprecated the old name of `DataLossDetected` */
export const MemoryLost = DataLossDetected;
/** @deprecated the old name of `DataLossDetected` */
export type MemoryLost = DataLossDetected;

export interface RaftNodeErrorDetail {
  /** `notLeader`: who leads, if known. */
  readonly leaderHint?: NodeId | undefined;
  /** `proposalDropped`: why. */
  readonly reason?: DropReason | undefined;
  /** Where more is known than the code says. */
  readonly mayBeApplied?: boolean | undefined;
  readonly cause?: unknown;
}

const UNCERTAIN: ReadonlySet<RaftNodeErrorCode> = new Set([
  "outcomeUnknown",
  "deadlineExceeded",
  "aborted",
  "nodeStopped",
]);

export class RaftNodeError extends Error {
  override readonly name = "RaftNodeError";
  readonly leaderHint: NodeId | undefined;
  readonly reason: DropReason | undefined;
  /** Of a write: false when it is certain that it was not applied and never will be, so that it may be sent again. */
  readonly mayBeApplied: boolean;

  constructor(
    readonly code: RaftNodeErrorCode,
    message: string,
    detail: RaftNodeErrorDetail = {},
  ) {
    super(message, detail.cause === undefined ? undefined : { cause: detail.cause });
    this.leaderHint = detail.leaderHint;
    this.reason = detail.reason;
    this.mayBeApplied = detail.mayBeApplied ?? UNCERTAIN.has(code);
  }
}
