// One stream of a view on a node. It builds an update only when its consumer asks for one and its turn has come, so that neither a
// stalled consumer nor a thousand loads delay the others.

import { explainStateFailure } from "../../raft/runtime/health/state-failure.js";
import type { Cancel } from "../../util/clock.js";
import { Lane, type WorkClock } from "../../util/lane.js";
import { Wakeup } from "../../util/wakeup.js";
import type { StreamUpdate } from "../protocol/views/view-stream.js";
import type { Selection } from "./selection.js";
import { SelectionCursor, type ViewedState } from "./selection-cursor.js";
import type { StoredRow } from "./stored-row.js";
import type { WatchedRange, WriteRouter } from "./write-router.js";

export interface ReaderContext extends ViewedState {
  readonly router: WriteRouter;
  readonly clock: WorkClock;
  readonly onEnd: () => void;
}

export class ViewReader {
  /** Undefined once the stream has ended. */
  #cursor: SelectionCursor | undefined;
  #failure: Error | undefined;
  readonly #watches: readonly { readonly range: WatchedRange; readonly cancel: Cancel }[];
  readonly #wakeup = new Wakeup();
  #turn: "none" | "requested" | "granted" = "none";
  /** Whether a new round is due, even without changes. */
  #owesProgress = false;
  /** Whether no update has followed the last request for progress. */
  #isSilent = false;

  constructor(
    private readonly context: ReaderContext,
    private readonly selection: Selection,
  ) {
    this.#watches = selection.map((range) => context.router.watch(range, () => this.#wakeup.wake()));
    this.load();
  }

  get oldestOffset(): number {
    return this.#cursor?.oldestOffset ?? Number.POSITIVE_INFINITY;
  }

  /** Drops the unread changes, and begins a load. */
  load(): void {
    this.#cursor = new SelectionCursor(
      this.context,
      this.selection,
      this.#watches.map(({ range }) => range),
    );
    this.#wakeup.wake();
  }

  /** Makes the stream reach the applied index, even if none of its rows has changed. */
  requestProgress(): void {
    this.#owesProgress = true;
    this.#isSilent = true;
    this.#wakeup.wake();
  }

  /** Resolves with undefined once the stream has ended without a failure. Calls must not overlap. */
  async next(): Promise<StreamUpdate<StoredRow> | undefined> {
    for (let cursor = this.#cursor; cursor !== undefined; cursor = this.#cursor) {
      if (this.#turn === "granted") {
        const update = this.#takeTurn(cursor);
        // A turn may have found only values that later ones replace.
        if (update.rows.length > 0 || update.reset || update.isComplete || this.#isSilent) {
          this.#isSilent = false;
          return update;
        }
      }
      if (this.#turn === "none" && (this.#owesProgress || cursor.hasUpdate)) this.#requestTurn(cursor);
      // Behind thousands of other loads, a client would take the wait for a frozen node, and add another load.
      if (this.#isSilent && cursor.isLoading) {
        this.#isSilent = false;
        return cursor.empty();
      }
      await this.#wakeup.wait();
    }
    if (this.#failure !== undefined) throw this.#failure;
    return undefined;
  }

  end(failure?: Error): void {
    if (this.#cursor === undefined) return;
    this.#cursor = undefined;
    this.#failure = failure;
    for (const { cancel } of this.#watches) cancel();
    this.context.onEnd();
    this.#wakeup.wake();
  }

  #takeTurn(cursor: SelectionCursor): StreamUpdate<StoredRow> {
    this.#turn = "none";
    this.#owesProgress &&= cursor.isInRound;
    try {
      return cursor.next();
    } catch (error) {
      throw explainStateFailure(error, "read");
    }
  }

  /** Changes have another lane than loads, so that they do not wait behind them. */
  #requestTurn({ isLoading }: SelectionCursor): void {
    this.#turn = "requested";
    void Lane.of(this.context.clock, isLoading ? "responses" : "feeds").runLater(() => {
      this.#turn = "granted";
      this.#wakeup.wake();
    });
  }
}
