// The dependencies of the typed API. It uses no socket, timer or random source of its own, so it runs unchanged in
// the test cluster and the simulator.

import type { MemberReport } from "../../protocol/machine-version.js";
import type { LogIndex } from "../../raft/core/types.js";
import type { StateCallOptions, StateReadOptions } from "../../raft/routing/local-client.js";
import type { RaftNodeError } from "../../raft/runtime/errors.js";
import type { NodeInternals } from "../../raft/runtime/node-internals.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import type { Clock } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";

/** The node and the calls that `createReplica` builds the typed API on. */
export interface ReplicaPort {
  readonly node: Pick<
    RaftNode,
    "isLeader" | "term" | "commit" | "failure" | "fatal" | "stopped" | "readIndex" | "on"
  > &
    Partial<Pick<RaftNode, "isQuarantined">> & {
      /** @internal */
      readonly internals?: Pick<NodeInternals, "hasUrgentCalls" | "awaitedVoters" | "wake">;
    };
  readonly clock: Clock;
  readonly logger: Logger;
  readonly defaultDeadlineMs: number;
  readonly maxDeadlineMs: number;
  /** Returns the milliseconds since 1970, like `Date.now`. */
  wallClockMs(): number;
  /** Returns a number in [0, 1). Session IDs are drawn from it, so no two nodes or restarts may get the same sequence. */
  random(): number;
  /**
   * Proposes a command on the leader. One attempt is enough: the caller retries while there is no leader or the outcome is unknown.
   * Pass all options on to `propose`: those of the end of a lease include `essential`.
   * @throws RaftNodeError
   */
  write(
    command: Uint8Array,
    options: StateCallOptions,
  ): Promise<{ readonly result: Uint8Array; readonly index: LogIndex }>;
  /**
   * Asks the other members, with undefined for each that does not respond soon. It never rejects. Without it, commands carry this
   * node's own time, and this node enables no newer format.
   */
  surveyMembers?(): Promise<readonly (MemberReport | undefined)[]>;
  /** Calls `reader` once this node's state is as recent as the options require. @throws RaftNodeError */
  read<T>(reader: () => T, options: StateReadOptions): Promise<T>;
  /** Whether a retry on this node is useless, although a new leader would normally help. Default: never. */
  isFinal?(error: RaftNodeError): boolean;
}

/** The definitions with which all members of a new group can begin. */
export type Beginning = "previous" | "database" | "either";

/** A port without its `write`, for which the typed API has a `CommandRoute`. */
export interface ReplicaServices extends Omit<ReplicaPort, "write"> {
  /** Whether the cluster may have used log indexes twice. Default: it has not. */
  wasRecovered?(): boolean;
  /** Asks the other members of a new group whose database has `previous`. It never rejects. Default: `previous`. */
  surveyBeginning?(): Promise<Beginning>;
}
