// The rows of the awkward machine, in memory and on its disk. It asserts that the calls that use them do not overlap.

import { BLANK, type State } from "./judge.js";
import type { Run } from "./run.js";

/** Outlives the process. */
export interface StateDisk {
  /** `unreported` is a machine in JavaScript that stores its state, but lacks `durableIndex`. */
  readonly kind: "memory" | "disk" | "unreported";
  state: State;
}

export class MachineState {
  /** While `apply` or `restore` awaits, and after one has thrown, this may be half of a state. */
  current: State;
  /** The last state that was whole. Only such a state is stored, read or compared. */
  whole: State;
  /** Why no further command, restore or snapshot may follow. */
  brokenBy: string | undefined;
  /** The call or the task of `extendApply` that is in flight. */
  readonly inFlight = new Set<string>();
  #isFlushing = false;

  constructor(
    private readonly run: Run,
    private readonly disk: StateDisk,
  ) {
    this.current = disk.state;
    this.whole = disk.state;
  }

  /** Records the start of a call that must be the only one. */
  begin(call: string): void {
    const { run, inFlight, brokenBy } = this;
    run.called("machine", call);
    run.require(
      inFlight.size === 0,
      "apply, restore, snapshot, contents and clear do not overlap",
      `${call} during ${[...inFlight]}`,
    );
    run.require(
      brokenBy === undefined,
      "a state that has failed is not used again",
      `${call} after ${brokenBy}`,
    );
  }

  async alone<T>(call: string, work: () => Promise<T>): Promise<T> {
    this.begin(call);
    this.inFlight.add(call);
    try {
      return await work();
    } finally {
      this.inFlight.delete(call);
    }
  }

  /** Runs work that leaves half a state behind if it throws. */
  async changing<T>(work: () => Promise<T>): Promise<T> {
    try {
      return await work();
    } catch (error) {
      this.brokenBy ??= String(error);
      throw error;
    }
  }

  /** Makes a new state visible. It reaches the disk some time later. */
  commit(state: State, promise: string): void {
    this.run.requireInHistory(state, promise);
    this.current = state;
    this.whole = state;
    if (this.#isFlushing || this.disk.kind === "memory") return;
    this.#isFlushing = true;
    this.run.clock.after(this.run.random.skewed(0, 1_500), () => {
      this.#isFlushing = false;
      this.store();
    });
  }

  store(): void {
    if (this.disk.kind !== "memory" && this.run.process.alive) this.disk.state = this.whole;
  }

  /** Deletes the state, and stores the index 0. */
  erase(): void {
    this.current = BLANK;
    this.whole = BLANK;
    this.store();
  }
}
