// Decides whether this node can serve. A node that cannot still sends heartbeats, so Raft alone would never replace it.

import type { RawNode } from "../../core/raw-node.js";
import type { NodeContext } from "../node-context.js";
import type { AutomaticTransfer } from "../requests/automatic-transfer.js";
import type { DiskLag } from "./disk-lag.js";
import { type Impairment, type ImpairmentKind, impairmentOf, type Operation } from "./impairment.js";

/** A bulk operation may pause for this many hang timeouts. */
const BULK_TIMEOUTS = 6;
/**
 * After this share of the hang timeout, a node declines leadership. A command that is slow everywhere therefore moves no
 * leadership: the followers have declined before the leader looks for a successor.
 */
const DECLINE_SHARE = 0.5;

export interface HealthParts {
  readonly node: Pick<RawNode, "deferElections">;
  readonly automaticTransfer: Pick<AutomaticTransfer, "consider">;
  /** Each returns the operation that a part of the node has in flight, if any. */
  readonly operations: readonly (() => Operation | undefined)[];
  readonly diskLag: DiskLag;
  /** Why the state must not be used, if so. */
  readonly stateProblem: () => ImpairmentKind | undefined;
  readonly hangTimeoutMs: number;
}

export class Health {
  #impairment: Impairment | undefined;
  #isSlow = false;
  #checkedMs: number;
  /** When this process last resumed from a pause. An operation cannot finish while the whole process is paused. */
  #resumedMs = Number.NEGATIVE_INFINITY;

  constructor(
    private readonly context: Pick<NodeContext, "clock" | "logger" | "space">,
    private readonly parts: HealthParts,
  ) {
    this.#checkedMs = context.clock.nowMs();
    const problem = parts.stateProblem();
    this.#impairment = problem && impairmentOf(problem);
  }

  get impairment(): Impairment | undefined {
    return this.#impairment;
  }

  /** Whether this node could serve writes as the leader. */
  get isFitToLead(): boolean {
    const isSlow = this.#isSlow || this.parts.diskLag.isLagging;
    return this.context.space === "ok" && !isSlow && this.#impairment === undefined;
  }

  /** Must be called at the start of every turn, and therefore at least once per tick. */
  check(): void {
    const { node, automaticTransfer } = this.parts;
    this.#update(this.#findHang() ?? this.parts.stateProblem());
    node.deferElections(!this.isFitToLead);
    if (this.#impairment !== undefined) automaticTransfer.consider(this.#impairment.kind);
  }

  /** Must be called at the end of every turn. Returns whether a write is in flight that a majority completed much sooner. */
  checkDisk(): boolean {
    const { diskLag, automaticTransfer } = this.parts;
    diskLag.check();
    if (diskLag.isBehind) automaticTransfer.consider("diskLags");
    return diskLag.isBehind;
  }

  #findHang(): ImpairmentKind | undefined {
    const { operations, hangTimeoutMs } = this.parts;
    const nowMs = this.context.clock.nowMs();
    const wasPaused = nowMs - this.#checkedMs >= DECLINE_SHARE * hangTimeoutMs;
    if (wasPaused && this.#impairment === undefined) this.#resumedMs = nowMs;
    this.#checkedMs = nowMs;
    this.#isSlow = false;
    for (const current of operations) {
      const operation = current();
      if (operation === undefined) continue;
      const timeoutMs = operation.isBulk ? BULK_TIMEOUTS * hangTimeoutMs : hangTimeoutMs;
      const waitedMs = nowMs - Math.max(operation.progressMs, this.#resumedMs);
      if (waitedMs >= timeoutMs) return operation.hangsAs;
      this.#isSlow ||= waitedMs >= DECLINE_SHARE * timeoutMs;
    }
    return undefined;
  }

  #update(kind: ImpairmentKind | undefined): void {
    const before = this.#impairment;
    if (kind === before?.kind) return;
    const { logger } = this.context;
    this.#impairment = kind === undefined ? undefined : impairmentOf(kind);
    if (this.#impairment === undefined) logger.info({ was: before?.kind }, "this node can serve again");
    else logger.error({ kind }, `this node cannot serve: ${this.#impairment.message}`);
  }
}
