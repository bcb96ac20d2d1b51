// A closed-loop load: a fixed number of proposals are in flight, and each response triggers the next proposal.

import type { Latencies } from "./calls.js";

/** RaftNode satisfies this interface. */
export interface Writer {
  propose(data: Uint8Array): Promise<unknown>;
}

export class Load {
  readonly #startedMs = performance.now();
  readonly #tookMs: number[] = [];
  readonly #workers: Promise<void>[];
  #failures = 0;
  #ended = false;

  constructor(
    /** The leaders, which are written to round-robin. */
    private readonly nodes: readonly Writer[],
    inFlight: number,
    bytes: number,
  ) {
    const data = new Uint8Array(bytes).fill(1);
    this.#workers = Array.from({ length: inFlight }, (_, at) => this.#work(data, at));
  }

  async end(): Promise<Latencies> {
    const seconds = (performance.now() - this.#startedMs) / 1_000;
    const ops = this.#tookMs.length;
    const sorted = Float64Array.from(this.#tookMs).sort();
    this.#ended = true;
    await Promise.all(this.#workers);
    return {
      ops,
      failures: this.#failures,
      seconds,
      p50Ms: quantile(sorted, 0.5),
      p99Ms: quantile(sorted, 0.99),
      maxMs: sorted.at(-1) ?? Number.NaN,
    };
  }

  async #work(data: Uint8Array, first: number): Promise<void> {
    for (let at = first; !this.#ended; at += 1) {
      const startedMs = performance.now();
      try {
        await this.nodes[at % this.nodes.length]?.propose(data);
        this.#tookMs.push(performance.now() - startedMs);
      } catch {
        this.#failures += 1;
        await new Promise((resolve) => setTimeout(resolve, 1));
      }
    }
  }
}

/** Returns the nearest-rank quantile of sorted values. */
export function quantile(sorted: Float64Array, part: number): number {
  return sorted[Math.max(0, Math.ceil(sorted.length * part) - 1)] ?? Number.NaN;
}
