// The machine of a holder: its two clocks, and their faults. At least one of the clocks always keeps up with the simulated time.

import type { HolderClock } from "../../../../../src/protocol/lease-holder.js";
import { ProcessClock } from "../../../../../src/testing/time/process-clock.js";
import type { Random } from "../../../../../src/testing/time/random.js";
import { Process } from "../../../../../src/testing/time/scheduler.js";
import type { Cancel } from "../../../../../src/util/clock.js";
import { delay } from "../../../../../src/util/delay.js";
import type { ObservedWorld } from "../observed-world.js";

const MAX_JUMP_MS = 10_000;

export class HolderMachine implements HolderClock {
  pauses = 0;
  readonly #process: Process;
  readonly #steady: ProcessClock;
  readonly #timers = new Set<Cancel>();
  /** If so, its steady clock stops during a pause. Otherwise its wall clock jumps. */
  readonly #suspends: boolean;
  #wallOffsetMs = 0;

  constructor(
    name: string,
    private readonly world: ObservedWorld,
    private readonly random: Random,
  ) {
    this.#process = new Process(name, world.time);
    this.#steady = new ProcessClock(world.time, this.#process, 0);
    this.#suspends = random.chance(0.5);
  }

  get timerCount(): number {
    return this.#timers.size;
  }

  nowMs(): number {
    return this.#steady.nowMs();
  }

  wallClockMs(): number {
    return this.world.time.nowMs + this.#wallOffsetMs;
  }

  after(delayMs: number, run: () => void): Cancel {
    const cancel = this.#steady.after(delayMs, () => {
      this.#timers.delete(cancel);
      run();
    });
    this.#timers.add(cancel);
    return () => {
      this.#timers.delete(cancel);
      cancel();
    };
  }

  async pause(durationMs: number): Promise<void> {
    this.world.count(this.#suspends ? "suspended holder" : "frozen holder");
    this.pauses += 1;
    this.#process.freeze();
    if (this.#suspends) this.#steady.setRate(0);
    await delay(this.world.clock, durationMs);
    this.#steady.setRate(1);
    this.#process.resume();
  }

  async disturbClock(durationMs: number): Promise<void> {
    if (this.#suspends) this.#steady.setRate(this.random.pick([1.1, 3]));
    else this.#wallOffsetMs += this.random.between(-MAX_JUMP_MS, MAX_JUMP_MS);
    await delay(this.world.clock, durationMs);
    this.#steady.setRate(1);
  }
}
