// Limits the tasks in flight per caller and queues the rest, so that one busy caller does not delay the others.

interface Caller {
  inFlight: number;
  /** The queued tasks, oldest first. One starts whenever a task in flight finishes. */
  readonly waiting: (() => void)[];
}

export class CallerLimit {
  readonly #callers = new Map<string, Caller>();

  /**
   * @param maxInFlight the maximum number of tasks in flight per caller
   * @param maxWaiting the maximum number of queued tasks per caller
   */
  constructor(
    private readonly maxInFlight: number,
    private readonly maxWaiting: number,
    private readonly refusal: () => Error,
  ) {}

  /** Runs `work` when the caller has capacity. Rejects with `refusal()` if the caller's queue is full. */
  async run<T>(name: string, work: () => Promise<T>): Promise<T> {
    const caller = this.#callers.get(name) ?? { inFlight: 0, waiting: [] };
    this.#callers.set(name, caller);
    if (caller.inFlight < this.maxInFlight) caller.inFlight += 1;
    else if (caller.waiting.length >= this.maxWaiting) throw this.refusal();
    else await new Promise<void>((resolve) => caller.waiting.push(resolve));
    try {
      return await work();
    } finally {
      const next = caller.waiting.shift();
      if (next !== undefined) next();
      else caller.inFlight -= 1;
      if (caller.inFlight === 0) this.#callers.delete(name);
    }
  }
}
