// The options of one group in a process.

import type { ConnectRouter } from "@connectrpc/connect";
import type { Forwarding } from "../../raft/routing/leader-router.js";
import type { CallBudgetLimits } from "../../raft/routing/request.js";
import type { ComparisonOptions, NodeLimits, RaftOptions } from "../../raft/runtime/options.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import type { CompactionOptions } from "../../raft/runtime/snapshots/compaction-options.js";
import type { EmbedContext, RaftGroup } from "../embedded-node.js";
import type { StoreRules } from "../security/access.js";
import type { PrometheusText } from "../services/monitoring/prometheus-text.js";

/** The options of one Raft group with a state machine of your own. */
export interface GroupOptions<M extends StateMachine> {
  /**
   * Opens the state machine in its own folder. The node closes it. An in-memory state machine can ignore the folder:
   * `() => new MemoryStateMachine(new Counter())`.
   */
  readonly stateMachine: (dir: string) => M | Promise<M>;
  /** The name of the state machine's folder. `log`, `snapshots` and `groups` are reserved. Default `state`. */
  readonly stateDir?: string | undefined;
  /**
   * Additional services for both listeners. Without tokens, callers then get only these and the metrics, and operators need the
   * node's local token. RaftAdminService and RaftMetricsService are always served.
   */
  readonly routes?: ((replica: RaftGroup<M>) => (router: ConnectRouter) => void) | undefined;
  /** Called each time the group has been opened in this process, before `routes`. If it throws, the group is closed. */
  readonly onOpen?: ((group: RaftGroup<M>) => void) | undefined;
  /** The duration of a tick. An election starts after 10 to 15 ticks without a leader, unless `raft` changes that. Default 100. */
  readonly tickIntervalMs?: number | undefined;
  /** The core's configuration, such as `electionTick`. */
  readonly raft?: RaftOptions | undefined;
  /** Whether the leader may serve reads under its lease. Must be the same on all nodes. Default false. See `RaftNodeOptions`. */
  readonly leaseReads?: boolean | undefined;
  /** Whether a leader whose process has ended is replaced without waiting for the election timeout. Default true. */
  readonly fastFailover?: boolean | undefined;
  /** Limits on the node's queues, batches and timeouts. */
  readonly nodeLimits?: Partial<NodeLimits> | undefined;
  /** When the log is compacted, and how much of it is kept for peers that lag slightly. */
  readonly compaction?: Partial<CompactionOptions> | undefined;
  /** How the members compare their states, and what a replica does that differs from the majority. */
  readonly comparison?: ComparisonOptions | undefined;
  /** The default and maximum deadlines of calls: 5 s and 60 s. */
  readonly callBudget?: Partial<CallBudgetLimits> | undefined;
  /** How a node that is not the leader handles writes and linearizable reads. Default `forward`. */
  readonly forwarding?: Forwarding | undefined;
  /**
   * Set it if your commands carry request ids, by which the state machine recognises a retry. The handler of an `IDEMPOTENT` method
   * may then call `write` without an idempotency key. Default false.
   */
  readonly ownRequestIds?: boolean | undefined;
}

export const GROUP_OPTION_NAMES: readonly string[] = Object.keys({
  machine: true,
  expose: true,
  stateMachine: true,
  stateDir: true,
  routes: true,
  onOpen: true,
  tickIntervalMs: true,
  raft: true,
  leaseReads: true,
  fastFailover: true,
  nodeLimits: true,
  compaction: true,
  comparison: true,
  callBudget: true,
  forwarding: true,
  ownRequestIds: true,
} satisfies Record<keyof GroupOptions<StateMachine> | "machine" | "expose", true>);

/** Additional options for a process with a single group. */
export interface SoleGroupOptions<M extends StateMachine> {
  /** @internal Returns the rules for tokens that are read-only or limited to some keys. Default: none. */
  readonly storeRules?: ((stateMachine: M) => StoreRules) | undefined;
  /** Adds your own metrics to `/metrics`. If the function that writes them throws, the page has all the others. */
  readonly prometheus?:
    | ((stateMachine: M, context: EmbedContext<M>) => (text: PrometheusText) => void)
    | undefined;
}

/** The options that apply to a group of any kind. */
export interface GroupSettings<M extends StateMachine>
  extends Omit<GroupOptions<M>, "stateMachine">,
    SoleGroupOptions<M> {}
