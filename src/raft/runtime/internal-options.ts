// The options with which this package's server starts a node. They add to the public ones what only a server can supply.

import type { LogIndex, NodeId, Term } from "../core/types.js";
import type { ApplyGuard } from "./apply/apply-guard.js";
import type { RaftNodeOptions } from "./options.js";
import type { HookedMachine } from "./ports/machine-hooks.js";
import type { PeerLiveness } from "./ports/transport.js";
import type { KeyedWrites } from "./receipts/keyed-writes.js";
import type { AdvertisedAddress } from "./status/own-address.js";
import type { MemberClocks } from "./time/command-times.js";
import type { TraceProposal } from "./tracing.js";

export interface InternalOptions extends RaftNodeOptions {
  readonly stateMachine: HookedMachine;
  /** Holds back entries that kill the process. Default: every committed entry is applied. */
  readonly applyGuard?: ApplyGuard | undefined;
  /** Default: the node keeps no receipts, and refuses an idempotency key. */
  readonly keyedWrites?: KeyedWrites | undefined;
  /** Default: a leader takes the time of commands from `Date.now()` alone. */
  readonly memberClocks?: MemberClocks | undefined;
  /** Lets a new group elect its leader as soon as all of its members run, without waiting for ticks. Default false. */
  readonly fastFirstElection?: boolean | undefined;
  /** Where a group that has just been split off begins, for `fastFirstElection`. Default: at the bootstrap. */
  readonly beginning?: { readonly index: LogIndex; readonly currentTerm: Term } | undefined;
  /** An empty group elects its first leader only when every voter has responded. */
  readonly formsWithAllVoters?: boolean | undefined;
  /** Returns the ids that the cluster had before `recover` renamed it. */
  readonly formerClusterIds?: (() => Promise<readonly string[]>) | undefined;
  /**
   * Chooses the voter that campaigns first with `fastFailover` and `fastFirstElection`. It must return the same result on all nodes.
   * Default: the lowest id. Processes with many groups use it to spread the groups of a lost process.
   */
  readonly preferredLeader?: ((candidates: readonly NodeId[]) => NodeId | undefined) | undefined;
  /**
   * Whether a caller is waiting for entries to be applied on this node. If not, the leader reports a commit with the next entries
   * or after a short delay, which halves the messages of sequential writes. Default: always true.
   */
  readonly isAwaited?: (() => boolean) | undefined;
  /** Whether a write of the state has stalled, and is still awaited. Default: never. */
  readonly isStateStalled?: (() => boolean) | undefined;
  /**
   * Whether the group may add this node again after removing it. A removed node then still starts if its log continues after the
   * removal, because the group may already count on those entries. Default false.
   */
  readonly mayRejoin?: boolean | undefined;
  /**
   * Lets the group sleep while it is idle, without ticks, heartbeats or timers. It serves writes and reads asleep. Intended for
   * processes with many groups. A group does not sleep if a member lacks this option. Default: the group never sleeps.
   */
  readonly liveness?: PeerLiveness | undefined;
  /** Returns how many groups the process runs, which share the room for longer logs. Default: one. */
  readonly groupCount?: (() => number) | undefined;
  /** Traces each proposal. `embedRaftNode` connects it to OpenTelemetry. Default: none. */
  readonly traceProposal?: TraceProposal | undefined;
  /** Default: the recorded addresses are trusted. */
  readonly advertised?: AdvertisedAddress | undefined;
}
