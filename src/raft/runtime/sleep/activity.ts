// Tells whether a replica has work, and whether callers have used it lately.

import type { RawNode } from "../../core/raw-node.js";
import type { NodeContext } from "../node-context.js";

export interface ActivityParts {
  readonly node: RawNode;
  readonly electionTimeoutMs: number;
  /** Whether the node has work besides its log and its calls. */
  readonly isBusy: () => boolean;
}

/** A group is in use for this many election timeouts after a call. Finding that a silent process is lost takes more than one. */
const IN_USE_TIMEOUTS = 2;

export class Activity {
  #usedMs = Number.NEGATIVE_INFINITY;

  constructor(
    private readonly context: Pick<NodeContext, "calls" | "clock">,
    private readonly parts: ActivityParts,
  ) {}

  used(): void {
    this.#usedMs = this.context.clock.nowMs();
  }

  get hasCaller(): boolean {
    return this.context.calls.awaitsWork;
  }

  get isInUse(): boolean {
    const inUseMs = IN_USE_TIMEOUTS * this.parts.electionTimeoutMs;
    return !this.context.calls.isEmpty || this.context.clock.nowMs() - this.#usedMs < inUseMs;
  }

  /** Whether the whole log is committed, applied and durable, and no call waits for work. */
  get isIdle(): boolean {
    const { log } = this.parts.node.raft;
    const lastIndex = log.lastIndex();
    const isWaiting = !this.hasCaller && !this.parts.isBusy();
    return log.applied === lastIndex && log.persisted === lastIndex && isWaiting;
  }
}
