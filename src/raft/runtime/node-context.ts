// The interface that a node offers to its parts: its current state, and ways to schedule a cycle or fail the node.

import type { Clock } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";
import type { NodeId, Term } from "../core/types.js";
import type { Calls } from "./calls/calls.js";
import type { NodeMetrics } from "./metrics.js";
import type { SpaceState } from "./ports/log.js";

export interface NodeContext {
  readonly calls: Calls;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly metrics: NodeMetrics;
  readonly term: Term;
  readonly isLeader: boolean;
  /** Undefined if no leader is known. */
  readonly leaderId: NodeId | undefined;
  readonly space: SpaceState;
  /** Whether the log is large, and a stalled write of the state prevents its compaction. It must not grow then, as groups share it. */
  readonly isLogBlocked: boolean;
  /** Schedules a cycle after the pending events have been handled. */
  wake(): void;
  /** Runs a cycle now. It must not be called from within one. */
  runCycle(): void;
  /** Fails the node. It acknowledges nothing afterwards and only waits to be stopped. */
  fail(cause: unknown): void;
}
