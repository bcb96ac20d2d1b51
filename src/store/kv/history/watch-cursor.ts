// The state of one watch, in either API: a position in the history. It builds a response only when its stream asks for one, so a
// watch whose client is slow holds no events.

import { create } from "@bufbuild/protobuf";
import { type WatchResponse, WatchResponseSchema } from "../../../gen/raftnode/kv_pb.js";
import { maxOf } from "../../../raft/core/types.js";
import { ServiceError } from "../../../raft/routing/errors.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import type { Cancel, Clock } from "../../../util/clock.js";
import { spreadIdleMs } from "../../../util/spread.js";
import { MemoryShortage } from "../ranges/read-memory.js";
import { readPart, type WatchPosition, type WatchQuery } from "./watch-reads.js";

export interface WatchCursorOptions extends WatchQuery {
  /** The first revision to deliver. 0n starts after the newest one. */
  readonly fromRevision: bigint;
  /** Whether a watch that falls far behind ends with `watcherTooSlow`, while another node can still resume it. */
  readonly endsWhenSlow: boolean;
  readonly progressIntervalMs: number;
  readonly clock: Clock;
  /** Called before every response. Throws if this node may no longer serve its state. */
  readonly requireServing: () => void;
  /** Called before every progress mark: an error ends the watch, so that the client moves to another node. */
  readonly interruption?: () => Error | undefined;
}

const NO_EVENTS = create(WatchResponseSchema);

export class WatchCursor implements WatchPosition {
  next: bigint;
  unfinished: WatchPosition["unfinished"];
  /** The revision of the last response. */
  #delivered: bigint;
  #markDueMs: number;
  readonly #firstIdleMs: number;
  readonly #startRevision: bigint;
  #isReady = false;
  #isClosed = false;
  /** Set while no change of the history concerns the watch. `next` is then advanced only when it is needed. */
  #stopListening: Cancel | undefined;
  /** A busy watch waits after every response, so the timer is kept from one wait to the next. */
  #cancelTimer: Cancel | undefined;

  /** @param onReady is called when `isReady` becomes true, but not by the constructor or by `step` */
  constructor(
    private readonly options: WatchCursorOptions,
    private readonly onReady: () => void,
  ) {
    const { history, fromRevision, clock, progressIntervalMs } = options;
    this.#startRevision = history.head;
    this.next = fromRevision === 0n ? history.head + 1n : fromRevision;
    this.#delivered = this.next - 1n;
    this.#firstIdleMs = spreadIdleMs(clock, progressIntervalMs);
    this.#markDueMs = clock.nowMs() + this.#firstIdleMs;
    this.#continue();
  }

  /** Whether `step` has work to do. */
  get isReady(): boolean {
    return this.#isReady;
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** The revision up to which the watch has delivered everything, without the client knowing. Undefined if there is none. */
  get unreported(): bigint | undefined {
    return this.next - 1n > this.#delivered ? this.next - 1n : undefined;
  }

  /**
   * Returns the next response, which has no events if it only marks progress, or undefined if there is none yet. After a
   * MemoryShortage, reserve its bytes and try again.
   * @throws ServiceError `compacted` or `watcherTooSlow`, RaftNodeError `nodeStopped`, or an error from `requireServing` or
   *   `interruption`
   */
  step(): WatchResponse | MemoryShortage | undefined {
    const { history, requireServing, clock, progressIntervalMs } = this.options;
    if (history.ended) throw new RaftNodeError("nodeStopped", "this node is stopping: watch another one");
    requireServing();
    this.#skipUnrelated();
    const events = this.next > history.head ? NO_EVENTS.events : this.#read();
    if (events instanceof MemoryShortage) return events;
    const isMark = events.length === 0 && this.next > history.head && this.#isMarkDue;
    const interruption = isMark ? this.options.interruption?.() : undefined;
    if (interruption !== undefined) throw interruption;
    const hasResponse = isMark || events.length > 0;
    if (hasResponse) {
      this.#delivered = this.next - 1n;
      // A change or a reminder may reach many watches at once. Only a mark that was due keeps them apart.
      const isSpread = isMark && this.#untilMarkMs <= 0;
      this.#markDueMs = clock.nowMs() + (isSpread ? progressIntervalMs : this.#firstIdleMs);
    }
    this.#continue();
    // `create` would copy the list, by which watches recognize events that they share.
    return hasResponse ? { ...NO_EVENTS, revision: this.#delivered, events } : undefined;
  }

  close(): void {
    this.#skipUnrelated();
    this.#isClosed = true;
    this.#isReady = false;
    this.#stopListening?.();
    this.#stopListening = undefined;
    this.#cancelTimer?.();
    this.options.history.releaseFor(this);
  }

  #read(): WatchResponse["events"] | MemoryShortage {
    const { history } = this.options;
    const isHeld = history.isHeldFor(this);
    if (!isHeld) this.#requireKeepingUp();
    const part = readPart(this.options, this, isHeld);
    if (part instanceof MemoryShortage) {
      this.unfinished = undefined;
      return part;
    }
    this.next = part.next;
    this.unfinished = part.unfinished;
    return part.events;
  }

  /** A watch that began far back may catch up. */
  #requireKeepingUp(): void {
    const { history, endsWhenSlow } = this.options;
    const { next } = this;
    history.requireNotCompacted(next);
    if (!endsWhenSlow || next <= this.#startRevision || !history.isNearlyCompacted(next)) return;
    throw new ServiceError(
      "watcherTooSlow",
      `this watch consumes events too slowly: it has received everything up to revision ${next - 1n}, and the newest ` +
        `is ${history.head}; resume from ${next}`,
    );
  }

  get #isMarkDue(): boolean {
    return this.#delivered < this.options.history.remindedAt || this.#untilMarkMs <= 0;
  }

  get #untilMarkMs(): number {
    return this.#markDueMs - this.options.clock.nowMs();
  }

  /** A watch may begin in the future. */
  #skipUnrelated(): void {
    if (this.#stopListening !== undefined) this.next = maxOf(this.next, this.options.history.head + 1n);
  }

  /** Stays ready if there is more to read, and otherwise waits for a change. */
  #continue(): void {
    const { history, span } = this.options;
    this.#isReady = this.next <= history.head || history.ended;
    if (this.#isReady) return;
    history.releaseFor(this);
    this.#stopListening ??= history.onChange(span, this.#notified);
    this.#cancelTimer ??= this.options.clock.after(this.#untilMarkMs, this.#checkInterval);
  }

  readonly #notified = (revision: bigint): void => {
    const { history } = this.options;
    if (revision <= history.head) {
      this.#stopListening?.();
      this.#stopListening = undefined;
      this.next = maxOf(this.next, revision);
      history.holdFor(this, revision);
    }
    this.#becomeReady();
  };

  readonly #checkInterval = (): void => {
    const delayMs = this.#untilMarkMs;
    this.#cancelTimer = delayMs > 0 ? this.options.clock.after(delayMs, this.#checkInterval) : undefined;
    if (delayMs <= 0) this.#becomeReady();
  };

  #becomeReady(): void {
    if (this.#isReady || this.#isClosed) return;
    this.#isReady = true;
    this.onReady();
  }
}
