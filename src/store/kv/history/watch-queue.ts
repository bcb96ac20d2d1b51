// The watches of one stream that have work to do. They are served in order, within the slices that all watches of the node share.

import type { WatchScheduler } from "./watch-scheduler.js";

export class WatchQueue<T> {
  readonly #ready = new Set<T>();
  /** A new iterator would skip all deleted entries again. This one never reaches the end, so it also sees later additions. */
  readonly #order = this.#ready.values();
  #slice: "none" | "awaited" | "granted" | "running" = "none";
  #isSliceOver = (): boolean => true;
  /** A round consists of the watches that were ready when it began. It may take several slices. */
  #leftInRound = 0;
  #takenInRound = 0;

  /** @param onSlice is called when `take` should be tried again */
  constructor(
    private readonly scheduler: WatchScheduler,
    private readonly onSlice: () => void,
  ) {}

  get isEmpty(): boolean {
    return this.#ready.size === 0;
  }

  add(watch: T): void {
    this.#ready.add(watch);
  }

  delete(watch: T): void {
    if (this.#ready.delete(watch)) this.#leftInRound = Math.min(this.#leftInRound, this.#ready.size);
  }

  /** Removes and returns the next watch, unless there is none or the stream has to wait for a slice. */
  take(): T | undefined {
    if (this.isEmpty || !this.#hasSlice()) return undefined;
    if (this.#leftInRound === 0) this.#leftInRound = this.#ready.size;
    const watch = this.#order.next().value;
    if (watch !== undefined) this.#ready.delete(watch);
    this.#leftInRound -= 1;
    this.#takenInRound += 1;
    if (this.#leftInRound === 0) {
      // The slice itself has counted as one watch.
      if (this.#takenInRound > 1) this.scheduler.count(this.#takenInRound - 1);
      this.#takenInRound = 0;
      this.#slice = "none";
    }
    return watch;
  }

  #hasSlice(): boolean {
    if (this.#slice === "awaited") return false;
    if (this.#slice === "running" && !this.#isSliceOver()) return true;
    const slice = this.#slice === "granted" ? undefined : this.scheduler.next();
    this.#slice = slice === undefined ? "running" : "awaited";
    this.#isSliceOver = this.scheduler.lane.slice();
    void slice?.then(() => {
      this.#slice = "granted";
      this.onSlice();
    });
    return slice === undefined;
  }
}
