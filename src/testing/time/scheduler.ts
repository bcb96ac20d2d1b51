// Simulated time. Events run in order of their due time, then in the order in which they were scheduled. All promise callbacks
// that an event triggers run before the next event.

import { drainMicrotasks } from "./microtasks.js";
import type { Random } from "./random.js";

/** One run of one node. Its events are delayed while it is frozen, and dropped once it has ended. */
export class Process {
  alive = true;
  #frozen = false;
  #parked: Event[] = [];
  readonly #onEnd = new Set<() => void>();

  constructor(
    readonly name: string,
    private readonly scheduler: Scheduler,
  ) {}

  get frozen(): boolean {
    return this.#frozen;
  }

  freeze(): void {
    this.#frozen = true;
  }

  /** Runs the events that became due while the process was frozen, in order. */
  resume(): void {
    this.#frozen = false;
    for (const event of this.#parked.splice(0)) this.scheduler.requeue(event);
  }

  end(): void {
    this.alive = false;
    this.#parked = [];
    for (const listener of this.#onEnd) listener();
    this.#onEnd.clear();
  }

  /** Returns a function that removes the listener. */
  whenEnded(listener: () => void): () => void {
    this.#onEnd.add(listener);
    return () => this.#onEnd.delete(listener);
  }

  park(event: Event): void {
    this.#parked.push(event);
  }
}

export interface Event {
  atMs: number;
  order: number;
  readonly owner: Process | undefined;
  readonly run: () => void;
  cancelled: boolean;
}

export class Scheduler {
  #nowMs = 0;
  #orders = 0;
  #events = 0;
  readonly #heap: Event[] = [];
  /** The owner of the event that ran last. */
  current: Process | undefined;

  /** @param random shuffles the events of `soon`. Without it, they run in order and take no time. */
  constructor(private readonly random?: Random) {}

  get nowMs(): number {
    return this.#nowMs;
  }

  get eventCount(): number {
    return this.#events;
  }

  /** Whether an event is scheduled for the current instant. */
  get isDue(): boolean {
    return (this.#heap[0]?.atMs ?? Number.POSITIVE_INFINITY) <= this.#nowMs;
  }

  at(atMs: number, owner: Process | undefined, run: () => void): Event {
    const event = {
      atMs: Math.max(atMs, this.#nowMs),
      order: this.#nextOrder(),
      owner,
      run,
      cancelled: false,
    };
    this.#push(event);
    return event;
  }

  after(delayMs: number, owner: Process | undefined, run: () => void): Event {
    return this.at(this.#nowMs + delayMs, owner, run);
  }

  soon(owner: Process | undefined, run: () => void): void {
    this.after(this.random?.between(0, 0.05) ?? 0, owner, run);
  }

  sleep(delayMs: number): Promise<void> {
    return new Promise((resolve) => this.after(delayMs, undefined, resolve));
  }

  requeue(event: Event): void {
    event.atMs = this.#nowMs;
    event.order = this.#nextOrder();
    this.#push(event);
  }

  /** Runs the next event. If none is due by `untilMs`, moves the time there and returns false. */
  async step(untilMs: number): Promise<boolean> {
    for (let event = this.#heap[0]; event !== undefined; event = this.#heap[0]) {
      if (event.atMs > untilMs) break;
      this.#pop();
      const { owner } = event;
      if (event.cancelled || owner?.alive === false) continue;
      if (owner?.frozen === true) {
        owner.park(event);
        continue;
      }
      this.#nowMs = Math.max(this.#nowMs, event.atMs);
      this.#events += 1;
      this.current = owner;
      event.run();
      await drainMicrotasks();
      return true;
    }
    this.#nowMs = Math.max(this.#nowMs, untilMs);
    await drainMicrotasks();
    return false;
  }

  #nextOrder(): number {
    this.#orders += 1;
    return this.#orders;
  }

  #push(event: Event): void {
    const heap = this.#heap;
    let at = heap.length;
    heap.push(event);
    while (at > 0) {
      const parent = (at - 1) >> 1;
      const above = heap[parent];
      if (above === undefined || !isBefore(event, above)) break;
      heap[at] = above;
      at = parent;
    }
    heap[at] = event;
  }

  #pop(): void {
    const heap = this.#heap;
    const last = heap.pop();
    if (last === undefined || heap.length === 0) return;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      const right = heap[child + 1];
      const left = heap[child];
      if (left === undefined) break;
      if (right !== undefined && isBefore(right, left)) child += 1;
      const least = heap[child];
      if (least === undefined || !isBefore(least, last)) break;
      heap[at] = least;
      at = child;
    }
    heap[at] = last;
  }
}

function isBefore(a: Event, b: Event): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.order < b.order);
}
