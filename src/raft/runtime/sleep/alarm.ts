// Holds a replica's place in the queue of its process, and wakes it when its turn begins.

import type { RawNode } from "../../core/raw-node.js";
import type { GroupQueue, Turn, TurnReason } from "../../shared/group-queue.js";

/** A turn lasts at most this many election timeouts, which is enough for an election with a split vote. */
const TURN_TIMEOUTS = 4;

export interface AlarmParts {
  readonly node: RawNode;
  readonly queue: Pick<GroupQueue, "request">;
  /** Called when a turn begins. Returns false if the replica no longer needs it. */
  readonly ring: () => boolean;
}

export class Alarm {
  #turn: Turn | undefined;
  #ticks = 0;

  constructor(private readonly parts: AlarmParts) {}

  /** Whether the replica's last turn has not helped, and it is having another. */
  get isRetrying(): boolean {
    return this.#turn?.reason === "retry" && this.#turn.state === "running";
  }

  /** Whether the replica's last turn has not helped, and other groups come first now. */
  get isPostponed(): boolean {
    return this.#turn?.reason === "retry" && this.#turn.state === "waiting";
  }

  /** Requests a turn. A replica that is already waiting keeps its place, unless this reason is more urgent. */
  set(reason: TurnReason): void {
    if (this.#turn?.state === "waiting") {
      this.#turn.promote(reason);
      return;
    }
    this.clear();
    this.#turn = this.parts.queue.request(reason, (turn) => {
      this.#ticks = 0;
      if (!this.parts.ring()) turn.end();
    });
  }

  clear(): void {
    this.#turn?.end();
    this.#turn = undefined;
  }

  /** A replica that a call or a peer has woken needs no turn. */
  woke(): void {
    this.#ticks = 0;
    if (this.#turn?.state === "waiting" && !this.isPostponed) this.clear();
  }

  /** Ends a turn that was only about the leader. Other turns last until the group sleeps. */
  leaderConfirmed(): void {
    if (this.#turn?.reason === "leader" || this.#turn?.reason === "caller") this.clear();
  }

  /** Counts a tick. Returns true whenever the replica has been awake for the length of a turn. */
  ticked(): boolean {
    this.#ticks += 1;
    return this.#ticks % (TURN_TIMEOUTS * this.parts.node.raft.settings.electionTick) === 0;
  }
}
