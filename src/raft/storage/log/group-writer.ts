// Orders the writes of one group, and tracks how much of its log is on disk.

import type { HardState } from "../../../gen/eraftpb_pb.js";
import type { GroupId, LogIndex } from "../../core/types.js";
import type { LogChange, StoredLog } from "./batch-plan.js";
import type { Garbage } from "./garbage.js";
import type { GroupLogChange } from "./group-change.js";
import type { LogExtent } from "./records/record-values.js";

const NOTHING_WRITTEN = Promise.resolve();

/** The part of `LogWriter` that a group needs. */
interface SharedWriter {
  readonly failure: Error | undefined;
  enqueue(group: GroupWriter, change: LogChange, followsMessages: boolean): Promise<void>;
}

export class GroupWriter implements StoredLog {
  readonly garbage: Garbage | undefined;
  /** Called with the index up to which the latest version of every entry is on disk. */
  onDurable: ((index: LogIndex) => void) | undefined;
  #extent: LogExtent;
  #hardState: HardState;
  /** A hard state that may wait for the next batch. */
  #lazyHardState: HardState | undefined;
  /** The promise of the change that was queued last. */
  #tail = NOTHING_WRITTEN;
  #unsyncedReady: number | undefined;

  constructor(
    private readonly writer: SharedWriter,
    readonly groupId: GroupId,
    { extent, hardState, garbage }: Pick<StoredLog, "extent" | "hardState" | "garbage">,
  ) {
    this.#extent = extent;
    this.#hardState = hardState;
    this.garbage = garbage;
  }

  /** The extent on disk, as of the last batch. */
  get extent(): LogExtent {
    return this.#extent;
  }

  get hardState(): HardState {
    return this.#hardState;
  }

  /** The oldest `readyNumber` of the changes that are not on disk. It remains if their write fails. */
  get unsyncedReady(): number | undefined {
    return this.#unsyncedReady;
  }

  /** Resolves when the change and all before it are on disk. */
  enqueue(change: LogChange, followsMessages = false): Promise<void> {
    if (this.writer.failure !== undefined) return Promise.reject(this.writer.failure);
    const lazy = this.#lazyHardState;
    this.#lazyHardState = undefined;
    const full =
      lazy === undefined || change.hardState !== undefined ? change : { ...change, hardState: lazy };
    this.#unsyncedReady ??= change.readyNumber;
    this.#tail = this.writer.enqueue(this, full, followsMessages);
    return this.#tail;
  }

  /**
   * Defers a hard state that changes only the commit index to the next batch. Resolves when all earlier changes are on disk,
   * because it is safe to lose this one in a crash.
   */
  enqueueLazily(hardState: HardState): Promise<void> {
    if (this.writer.failure !== undefined) return Promise.reject(this.writer.failure);
    this.#lazyHardState = hardState;
    return this.#tail;
  }

  /** Resolves when all queued changes, including deferred ones, are on disk, or when the writer has failed. */
  async flush(): Promise<void> {
    const written = this.#lazyHardState === undefined ? this.#tail : this.enqueue({});
    await written.catch(() => {});
  }

  /** Records that a batch is on disk. Entries that a `waiting` change will replace do not count as durable. */
  written({ extent, hardState }: GroupLogChange, waiting: readonly LogChange[]): void {
    this.#extent = extent;
    this.#hardState = hardState;
    this.#unsyncedReady = waiting.find(({ readyNumber }) => readyNumber !== undefined)?.readyNumber;
    let durable = extent.last;
    for (const { reset, entries } of waiting) {
      if (reset !== undefined) return;
      const first = entries?.[0];
      if (first !== undefined && first.index <= durable) durable = first.index - 1n;
    }
    this.onDurable?.(durable);
  }
}
