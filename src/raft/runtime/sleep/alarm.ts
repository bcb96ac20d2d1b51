// Holds a replica's place in the queue of its process, and wakes it when its job begins.

import type { RawNode } from "../../core/raw-node.js";
import type { GroupQueue, Job, JobReason } from "../../shared/group-queue.js";

/** A job lasts at most this many election timeouts, which is enough for an election with a split vote. */
const JOB_TIMEOUTS = 4;

export interface AlarmParts {
  readonly node: RawNode;
  readonly queue: Pick<GroupQueue, "request">;
  /** Called when a job begins. Returns false if the replica no longer needs it. */
  readonly ring: () => boolean;
}

export class Alarm {
  #job: Job | undefined;
  #ticks = 0;

  constructor(private readonly parts: AlarmParts) {}

  /** Whether the replica's last job has not helped, and it is running another. */
  get isRetrying(): boolean {
    return this.#job?.reason === "retry" && this.#job.state === "running";
  }

  /** Whether the replica's last job has not helped, and other groups come first now. */
  get isPostponed(): boolean {
    return this.#job?.reason === "retry" && this.#job.state === "waiting";
  }

  /** Queues a job. A replica that is already waiting keeps its place, unless this reason is more urgent. */
  set(reason: JobReason): void {
    if (this.#job?.state === "waiting") {
      this.#job.promote(reason);
      return;
    }
    this.clear();
    this.#job = this.parts.queue.request(reason, (job) => {
      this.#ticks = 0;
      if (!this.parts.ring()) job.end();
    });
  }

  clear(): void {
    this.#job?.end();
    this.#job = undefined;
  }

  /** A replica that a call or a peer has woken needs no job. */
  woke(): void {
    this.#ticks = 0;
    if (this.#job?.state === "waiting" && !this.isPostponed) this.clear();
  }

  /** Ends a job that was only about the leader. Other jobs last until the group sleeps. */
  leaderConfirmed(): void {
    if (this.#job?.reason === "leader" || this.#job?.reason === "caller") this.clear();
  }

  /** Counts a tick. Returns true whenever the replica has been awake for the length of a job. */
  ticked(): boolean {
    this.#ticks += 1;
    return this.#ticks % (JOB_TIMEOUTS * this.parts.node.raft.settings.electionTick) === 0;
  }
}
