// The watches of one stream that have work to do. They are served in order, within the turns that all watches of the node share.

import type { Clock } from "../../../raft/runtime/ports.js";
import { TURN_MS, type WatchTurns } from "./watch-turns.js";

export class WatchQueue<T> {
  readonly #ready = new Set<T>();
  /** A new iterator would skip all deleted entries again. This one never reaches the end, so it also sees later additions. */
  readonly #order = this.#ready.values();
  #turn: "none" | "awaited" | "granted" | "running" = "none";
  #turnEndMs = 0;
  /** A round consists of the watches that were ready when it began. It may take several turns. */
  #leftInRound = 0;
  #takenInRound = 0;

  /** @param onTurn is called when `take` should be tried again */
  constructor(
    private readonly turns: WatchTurns,
    private readonly clock: Pick<Clock, "nowMs">,
    private readonly onTurn: () => void,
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

  /** Removes and returns the next watch, unless there is none or the stream has to wait for a turn. */
  take(): T | undefined {
    if (this.isEmpty || !this.#hasTurn()) return undefined;
    if (this.#leftInRound === 0) this.#leftInRound = this.#ready.size;
    const watch = this.#order.next().value;
    if (watch !== undefined) this.#ready.delete(watch);
    this.#leftInRound -= 1;
    this.#takenInRound += 1;
    if (this.#leftInRound === 0) {
      // The turn itself has counted as one watch.
      if (this.#takenInRound > 1) this.turns.count(this.#takenInRound - 1);
      this.#takenInRound = 0;
      this.#turn = "none";
    }
    return watch;
  }

  #hasTurn(): boolean {
    if (this.#turn === "awaited") return false;
    const nowMs = this.clock.nowMs();
    if (this.#turn === "running" && nowMs < this.#turnEndMs) return true;
    const turn = this.#turn === "granted" ? undefined : this.turns.next();
    this.#turn = turn === undefined ? "running" : "awaited";
    this.#turnEndMs = nowMs + TURN_MS;
    void turn?.then(() => {
      this.#turn = "granted";
      this.onTurn();
    });
    return turn === undefined;
  }
}
