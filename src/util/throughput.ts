// Measures how long items take on average, in consecutive samples of working time. The caller decides which time counts.

const SAMPLE_MS = 60;
const KEPT_SAMPLES = 4;

interface Sample {
  items: number;
  ms: number;
}

export class Throughput {
  /** The last complete samples, oldest first. */
  readonly #samples: Sample[] = [];
  #current: Sample = { items: 0, ms: 0 };
  #meanMs: number | undefined;
  #bestMs: number | undefined;

  /** The time per item in the last complete sample and since then. Undefined before the first item. */
  get recentMs(): number | undefined {
    const last = this.#samples.at(-1);
    const items = (last?.items ?? 0) + this.#current.items;
    return items === 0 ? undefined : ((last?.ms ?? 0) + this.#current.ms) / items;
  }

  /** The time per item in the last samples together. Undefined until there are enough. */
  get meanMs(): number | undefined {
    return this.#meanMs;
  }

  /** The time per item in the fastest of those samples, which one pause does not change. */
  get bestMs(): number | undefined {
    return this.#bestMs;
  }

  add(items: number, ms: number): void {
    this.#current.items += items;
    this.#current.ms += ms;
    if (items > 0 && this.#current.ms >= SAMPLE_MS) this.#endSample();
  }

  #endSample(): void {
    const samples = this.#samples;
    if (samples.push(this.#current) > KEPT_SAMPLES) samples.shift();
    this.#current = { items: 0, ms: 0 };
    if (samples.length < KEPT_SAMPLES) return;
    const total = (part: keyof Sample): number => samples.reduce((sum, sample) => sum + sample[part], 0);
    this.#meanMs = total("ms") / total("items");
    this.#bestMs = Math.min(...samples.map(({ items, ms }) => ms / items));
  }
}
