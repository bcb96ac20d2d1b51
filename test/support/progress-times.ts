// Records when the messages of many streams arrive in simulated time.

export class ProgressTimes {
  readonly #streams: number[][] = [];

  constructor(private readonly nowMs: () => number) {}

  /** Reads the stream until it ends or fails. */
  async follow(stream: AsyncIterable<unknown>): Promise<void> {
    const times: number[] = [];
    this.#streams.push(times);
    for await (const _ of stream) times.push(this.nowMs());
  }

  /** The longest silence of any stream, including the current one. */
  get longestWaitMs(): number {
    const waits = this.#streams.flatMap((times) =>
      times.map((time, at) => (times[at + 1] ?? this.nowMs()) - time),
    );
    return Math.max(...waits);
  }

  countAfter(startMs: number): number {
    return this.#after(startMs).length;
  }

  /** Returns the largest number of messages that have arrived at the same time. */
  largestBurstAfter(startMs: number): number {
    const counts = new Map<number, number>();
    for (const time of this.#after(startMs)) counts.set(time, (counts.get(time) ?? 0) + 1);
    return Math.max(...counts.values());
  }

  #after(startMs: number): number[] {
    return this.#streams.flat().filter((time) => time > startMs);
  }
}
