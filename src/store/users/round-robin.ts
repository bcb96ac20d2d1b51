// Runs tasks one at a time, taking callers in turn, so that a caller with many requests delays only itself.
// p-queue would replace only `#run`: it has neither turns nor eviction, and is still busy when the caller of the last task resumes.

interface Waiting {
  readonly begin: () => Promise<void>;
  readonly refuse: () => void;
}

export class RoundRobin {
  /** The queue of each caller, in the order of their turns. No queue is empty. */
  readonly #waiting = new Map<string, Waiting[]>();
  #count = 0;
  #isBusy = false;

  /** @param maxCount the maximum number of queued and running tasks across all callers */
  constructor(
    private readonly maxCount: number,
    private readonly refusal: () => Error,
  ) {}

  /**
   * Queues `work`. Rejects with `refusal()` if there is no capacity, or if the task is evicted for a caller with fewer queued
   * tasks.
   */
  take<T>(caller: string, work: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const refuse = (): void => reject(this.refusal());
      const own = this.#waiting.get(caller) ?? [];
      if (this.#count >= this.maxCount && !this.#freeCapacity(own.length)) {
        refuse();
        return;
      }
      own.push({ begin: () => work().then(resolve, reject), refuse });
      this.#waiting.set(caller, own);
      this.#count += 1;
      if (!this.#isBusy) void this.#run();
    });
  }

  /**
   * Evicts the newest task of the longest queue, if that is fair. Returns true if it did.
   * @param ownCount the queue length of the caller that needs the capacity
   */
  #freeCapacity(ownCount: number): boolean {
    let longest: Waiting[] = [];
    for (const list of this.#waiting.values()) if (list.length > longest.length) longest = list;
    if (longest.length <= ownCount + 1) return false;
    longest.pop()?.refuse();
    this.#count -= 1;
    return true;
  }

  async #run(): Promise<void> {
    this.#isBusy = true;
    // Map iteration visits a re-inserted caller again, after the others.
    for (const [caller, own] of this.#waiting) {
      this.#waiting.delete(caller);
      const next = own.shift();
      if (own.length > 0) this.#waiting.set(caller, own);
      await next?.begin();
      this.#count -= 1;
    }
    this.#isBusy = false;
  }
}
