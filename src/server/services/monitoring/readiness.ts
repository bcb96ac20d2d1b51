// Determines whether this node should receive client traffic, for probes, load balancers and the health service. The checks run
// on demand, and wait for the leader only until this node has caught up after startup.

import { adviceOf, remedy } from "../../../raft/remedies/remedy.js";
import type { NodeInternals } from "../../../raft/runtime/node-internals.js";
import type { RaftNode } from "../../../raft/runtime/raft-node.js";
import type { NodeStatus } from "../../../raft/runtime/status/status.js";
import { messageOf } from "../../../util/thrown.js";
import { isRemoved } from "./removal.js";

/** The result of one readiness check. */
export interface ReadinessCheck {
  /**
   * The condition that was checked.
   * - `running`: the node has not failed, is not stopping, and is not impaired.
   * - `member`: it belongs to the group, and has a vote if it has joined with `addresses`. A removed node may still know a leader for a long time.
   *   A sole voter fails it if its folder records another address, and its `addresses` list other nodes.
   * - `leader`: it knows a leader, and its reads have not waited for five seconds without a confirmation.
   * - `applied`: it has caught up with all acknowledged writes since startup, and committed entries neither pile up nor wait long.
   * - `space`: its log has enough free space for at least deletions.
   * - `disk`: a small file in its folder can be written and flushed.
   * - `groups`: in a process with many groups, all those that it had at startup are open and have caught up, or are unable to.
   */
  readonly name: "running" | "member" | "leader" | "applied" | "space" | "disk" | "groups";
  readonly ok: boolean;
  readonly detail: string;
}

/** The results of all readiness checks. `ready` is true if all of them passed. */
export interface ReadinessReport {
  readonly ready: boolean;
  readonly checks: readonly ReadinessCheck[];
}

export interface ReadinessReports {
  /** False if the node has failed and the process must be restarted. */
  readonly alive: boolean;
  check(): Promise<ReadinessReport>;
}

/** The options of `Readiness`. */
export interface ReadinessOptions {
  /** Without `readIndex`, catching up is not checked. */
  readonly node: {
    status(): NodeStatus;
    /** @internal */
    readonly internals?: Pick<NodeInternals, "copyWarning" | "commandRefusal" | "probeProgress">;
  } & Partial<Pick<RaftNode, "readIndex">>;
  /** Rejects within a bounded time if the disk is not writable. */
  readonly probeDisk: () => Promise<void>;
  /** The maximum number of committed but unapplied entries on a ready node. Default 5,000. */
  readonly maxApplyLag?: number | undefined;
}

const DEFAULT_MAX_APPLY_LAG = 5_000;
/** Calls that need this node's state would exceed their default deadline. */
const MAX_APPLY_LAG_MS = 5_000;
/** Longer than it takes to be stuck, because a balancer needs longer than a client to return to a node. */
const MAX_UNCONFIRMED_MS = 5_000;
/** Kept short, because probes wait for it. */
const CATCH_UP_DEADLINE_MS = 1_000;

/**
 * Tracks whether a node has caught up with all acknowledged writes at some point since startup. Its own commit index cannot show
 * that, because the leader's heartbeats never name an index beyond the entries that the node is known to have.
 */
export class CatchUp {
  #isDone: boolean;
  #checking: Promise<void> | undefined;

  constructor(private readonly node: Partial<Pick<RaftNode, "readIndex">>) {
    this.#isDone = node.readIndex === undefined;
  }

  /** Queries the leader, if there is one and the node has not caught up yet. Resolves within a second. */
  async check(hasLeader: boolean): Promise<boolean> {
    if (!this.#isDone && hasLeader) {
      this.#checking ??= this.#refresh().finally(() => {
        this.#checking = undefined;
      });
      await this.#checking;
    }
    return this.#isDone;
  }

  async #refresh(): Promise<void> {
    try {
      await this.node.readIndex?.({ deadlineMs: CATCH_UP_DEADLINE_MS });
      this.#isDone = true;
    } catch {
      // The next check retries.
    }
  }
}

/** Checks whether a node is ready to serve clients. */
export class Readiness implements ReadinessReports {
  readonly #catchUp: CatchUp;

  constructor(private readonly options: ReadinessOptions) {
    this.#catchUp = new CatchUp(options.node);
  }

  get alive(): boolean {
    return this.status.state !== "failed";
  }

  /** The node's status, for probes that make checks of their own. */
  get status(): NodeStatus {
    return this.options.node.status();
  }

  async check(): Promise<ReadinessReport> {
    const { node, probeDisk } = this.options;
    node.internals?.probeProgress();
    const hasLeader = node.status().leaderId !== undefined;
    const [disk, hasCaughtUp] = await Promise.all([checkDisk(probeDisk), this.#catchUp.check(hasLeader)]);
    const checks = [...this.#checkStatus(node.status(), hasCaughtUp), disk];
    return { ready: checks.every(({ ok }) => ok), checks };
  }

  #checkLeader({ leaderId, stuck }: NodeStatus): ReadinessCheck {
    if (leaderId === undefined) return { name: "leader", ok: false, detail: this.#noLeader() };
    if (stuck?.waitedMs !== undefined && stuck.waitedMs >= MAX_UNCONFIRMED_MS)
      return { name: "leader", ok: false, detail: `this node is stuck: ${stuck.message}` };
    return { name: "leader", ok: true, detail: `node ${leaderId} leads` };
  }

  #noLeader(): string {
    const cause = this.options.node.internals?.copyWarning;
    return cause === undefined ? "no leader is known" : `no leader is known; ${cause}`;
  }

  #checkStatus(status: NodeStatus, hasCaughtUp: boolean): ReadinessCheck[] {
    const { state, impairment, member, waitingFor, commit, applied, applyLagMs = 0, space } = status;
    const { maxApplyLag = DEFAULT_MAX_APPLY_LAG } = this.options;
    // If a sole voter that refuses commands were ready, a rollout would go on to replace every folder of a cluster.
    const obstacle = waitingFor ?? this.options.node.internals?.commandRefusal;
    const lag = commit - applied;
    const isLate = applyLagMs >= MAX_APPLY_LAG_MS;
    const limit = isLate
      ? `and have waited for ${applyLagMs} ms, limit ${MAX_APPLY_LAG_MS}`
      : `limit ${maxApplyLag}`;
    return [
      {
        name: "running",
        ok: state === "running" && impairment === undefined,
        detail: impairment?.message ?? `the node is ${state}`,
      },
      {
        name: "member",
        ok: member && obstacle === undefined,
        detail: obstacle ?? describeMembership(status),
      },
      this.#checkLeader(status),
      {
        name: "applied",
        ok: hasCaughtUp && lag <= BigInt(maxApplyLag) && !isLate,
        detail: hasCaughtUp
          ? `${lag} committed entries are not applied yet, ${limit}`
          : "it has not caught up with its leader since it started",
      },
      { name: "space", ok: space !== "exhausted", detail: `log space: ${space}` },
    ];
  }
}

function describeMembership(status: NodeStatus): string {
  if (status.member) return "the node is a member of its cluster";
  return isRemoved(status)
    ? `this node was removed from its group: ${adviceOf(remedy("removed", status.id))}`
    : "it waits to be added, or was removed";
}

export async function checkDisk(probeDisk: () => Promise<void>): Promise<ReadinessCheck> {
  try {
    await probeDisk();
    return { name: "disk", ok: true, detail: "a file was written" };
  } catch (error) {
    return { name: "disk", ok: false, detail: messageOf(error) };
  }
}
