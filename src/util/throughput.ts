// Measures how long items take on average, in consecutive samples of working time. The caller decides which time counts.

const SAMPLE_MS = 60;
const KEPT_SAMPLES = 4;

export class Throughput {
  /** The time per item in the last complete samples, oldest first. */
  readonly #samples: number[] = [];
  #lastItems = 0;
  #lastMs = 0;
  #items = 0;
  #ms = 0;

  /** The time per item in the last complete sample and since then. Undefined before the first item. */
  get recentMs(): number | undefined {
    const items = this.#lastItems + this.#items;
    return items === 0 ? undefined : (this.#lastMs + this.#ms) / items;
  }

  /** The time per item in the fastest of the last samples, which one pause does not change. Undefined until there are enough. */
  get bestMs(): number | undefined {
    return this.#samples.length < KEPT_SAMPLES ? undefined : Math.min(...this.#samples);
  }

  add(items: number, ms: number): void {
    this.#items += items;
    this.#ms += ms;
    if (items === 0 || this.#ms < SAMPLE_MS) return;
    if (this.#samples.push(this.#ms / this.#items) > KEPT_SAMPLES) this.#samples.shift();
    this.#lastItems = this.#items;
    this.#lastMs = this.#ms;
    this.#items = 0;
    this.#ms = 0;
  }
}
