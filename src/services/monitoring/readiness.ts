// Whether this node should be sent clients: for probes, load balancers and the health service. Looked at when asked;
// another node is asked only until this one has caught up with it after its start.

import type { RaftNode } from "../../node/raft-node.js";
import type { NodeStatus } from "../../node/status.js";
import { messageOf } from "../../util/thrown.js";

export interface ReadinessCheck {
  /** - `running`: it has neither failed nor begun to stop, and it is not impaired.
   *  - `member`: it belongs to the group. One that was removed may know a leader for long.
   *  - `leader`: it knows one.
   *  - `applied`: since its start it has had everything that was acknowledged, and its state is close to what it knows to be committed.
   *  - `space`: its log has room for at least deletes.
   *  - `disk`: a small file in its folder can be written and flushed.
   *  - `groups`: of a process with many, all that it found at its start have been opened and have caught up, or cannot. */
  readonly name: "running" | "member" | "leader" | "applied" | "space" | "disk" | "groups";
  readonly ok: boolean;
  readonly detail: string;
}

export interface ReadinessReport {
  readonly ready: boolean;
  readonly checks: readonly ReadinessCheck[];
}

export interface ReadinessReports {
  /** Whether the process should be left alone. A node that has failed can only be started again. */
  readonly alive: boolean;
  check(): Promise<ReadinessReport>;
}

export interface ReadinessOptions {
  /** Without `readIndex`, catching up is not checked. */
  readonly node: { status(): NodeStatus } & Partial<Pick<RaftNode, "readIndex">>;
  /** Rejects, within a bounded time, when the disk takes no writes. */
  readonly probeDisk: () => Promise<void>;
  /** Entries that are committed and not applied, above which a node is not ready. Default 5,000. */
  readonly maxApplyLag?: number | undefined;
}

const DEFAULT_MAX_APPLY_LAG = 5_000;
/** Probes wait for it. */
const CATCH_UP_DEADLINE_MS = 1_000;

/**
 * Whether a node has had, at any time since its start, everything that was acknowledged. Its own commit index does not tell: the leader's
 * heartbeats name none beyond the entries that are known to be here.
 */
export class CatchUp {
  #isDone: boolean;
  #checking: Promise<void> | undefined;

  constructor(private readonly node: Partial<Pick<RaftNode, "readIndex">>) {
    this.#isDone = node.readIndex === undefined;
  }

  /** Asks the leader, if there is one and it is still to be found out. Ends within a second. */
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
      // The next look asks again.
    }
  }
}

export class Readiness implements ReadinessReports {
  readonly #catchUp: CatchUp;

  constructor(private readonly options: ReadinessOptions) {
    this.#catchUp = new CatchUp(options.node);
  }

  get alive(): boolean {
    return this.options.node.status().state !== "failed";
  }

  async check(): Promise<ReadinessReport> {
    const { node, probeDisk } = this.options;
    const hasLeader = node.status().leaderId !== undefined;
    const [disk, hasCaughtUp] = await Promise.all([checkDisk(probeDisk), this.#catchUp.check(hasLeader)]);
    const checks = [...this.#checkStatus(node.status(), hasCaughtUp), disk];
    return { ready: checks.every(({ ok }) => ok), checks };
  }

  #checkStatus(status: NodeStatus, hasCaughtUp: boolean): ReadinessCheck[] {
    const { state, impairment, member, leaderId, commit, applied, space } = status;
    const { maxApplyLag = DEFAULT_MAX_APPLY_LAG } = this.options;
    const lag = commit - applied;
    return [
      {
        name: "running",
        ok: state === "running" && impairment === undefined,
        detail: impairment?.message ?? `the node is ${state}`,
      },
      {
        name: "member",
        ok: member,
        detail: member ? "the node is a member of its cluster" : "it waits to be added, or was removed",
      },
      {
        name: "leader",
        ok: leaderId !== undefined,
        detail: leaderId === undefined ? "no leader is known" : `node ${leaderId} leads`,
      },
      {
        name: "applied",
        ok: hasCaughtUp && lag <= BigInt(maxApplyLag),
        detail: hasCaughtUp
          ? `${lag} committed entries are not applied yet, limit ${maxApplyLag}`
          : "since its start it has not caught up with its leader",
      },
      { name: "space", ok: space !== "exhausted", detail: `log space: ${space}` },
    ];
  }
}

export async function checkDisk(probeDisk: () => Promise<void>): Promise<ReadinessCheck> {
  try {
    await probeDisk();
    return { name: "disk", ok: true, detail: "a file was written" };
  } catch (error) {
    return { name: "disk", ok: false, detail: messageOf(error) };
  }
}
