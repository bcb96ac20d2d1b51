// What a program says of one group that a process runs.

import type { ConnectRouter } from "@connectrpc/connect";
import type { NodeLimits, RaftOptions } from "../../node/options.js";
import type { StateMachine } from "../../node/ports.js";
import type { CompactionOptions } from "../../node/snapshots/snapshotting.js";
import type { CallBudgetLimits } from "../../services/leader/call-budget.js";
import type { Forwarding } from "../../services/leader/forwarding.js";
import type { PrometheusText } from "../../services/monitoring/prometheus-text.js";
import type { StoreRules } from "../access.js";
import type { RaftGroup } from "../embedded-node.js";

export interface GroupOptions<M extends StateMachine> {
  /**
   * Opens the state machine in a folder of its own. The node closes it. One that is kept in memory has no need of the
   * folder: `() => new MemoryStateMachine(new Counter())`.
   */
  readonly stateMachine: (dir: string) => M | Promise<M>;
  /** The name of that folder, not `log`, `snapshots` or `groups`: those are the node's own. Default `state`. */
  readonly stateDir?: string | undefined;
  /** Further services, on both listeners; RaftAdminService and RaftMetricsService are there already. */
  readonly routes?: ((replica: RaftGroup<M>) => (router: ConnectRouter) => void) | undefined;
  /** Called each time the group has been opened in this process, before `routes`. If it throws, the group is closed. */
  readonly onOpen?: ((group: RaftGroup<M>) => void) | undefined;
  readonly tickIntervalMs?: number | undefined;
  readonly raft?: RaftOptions | undefined;
  /** Whether the leader may answer reads by its lease; the same on all nodes. See `RaftNodeOptions.leaseReads`. */
  readonly leaseReads?: boolean | undefined;
  /** Whether a leader whose process has ended is replaced without waiting for the election timeout. Default true. */
  readonly fastFailover?: boolean | undefined;
  readonly nodeLimits?: Partial<NodeLimits> | undefined;
  /** When the log is compacted, and how much of it stays for peers that are a little behind. */
  readonly compaction?: Partial<CompactionOptions> | undefined;
  readonly callBudget?: Partial<CallBudgetLimits> | undefined;
  /** What a node that does not lead does with writes and linearizable reads. Default `forward`. */
  readonly forwarding?: Forwarding | undefined;
}

/** What a process with a single group says of it besides. */
export interface SoleGroupOptions<M extends StateMachine> {
  /** Which requests tokens may make that are limited to some keys, or to reading. Default: none. */
  readonly storeRules?: ((stateMachine: M) => StoreRules) | undefined;
  /** What `/metrics` shows besides everything that the node counts by itself. */
  readonly prometheus?: ((stateMachine: M) => (text: PrometheusText) => void) | undefined;
}

/** All that the steps by which a group is opened ask for. */
export interface GroupSettings<M extends StateMachine> extends GroupOptions<M>, SoleGroupOptions<M> {}
