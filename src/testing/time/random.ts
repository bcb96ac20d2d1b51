// Seeded random numbers. Each part of a simulation forks its own generator, so its draws do not affect the other parts.

/** A pseudo-random number generator (mulberry32). The same seed always gives the same sequence. */
export class Random {
  #state: number;

  constructor(seed: number) {
    this.#state = seed | 0;
  }

  /** Returns an independent generator, derived from `name` and one draw from this generator. */
  fork(name: string): Random {
    let mixed = Math.floor(this.float() * 2 ** 32);
    for (const character of name) mixed = Math.imul(mixed ^ (character.codePointAt(0) ?? 0), 0x01000193);
    return new Random(mixed);
  }

  /** Returns a number in [0, 1). */
  float(): number {
    this.#state = (this.#state + 0x6d2b79f5) | 0;
    let mixed = Math.imul(this.#state ^ (this.#state >>> 15), 1 | this.#state);
    mixed = (mixed + Math.imul(mixed ^ (mixed >>> 7), 61 | mixed)) ^ mixed;
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32;
  }

  /** Returns an integer in [min, max). */
  int(min: number, max: number): number {
    return min + Math.floor(this.float() * (max - min));
  }

  /** Returns a number in [min, max). */
  between(min: number, max: number): number {
    return min + this.float() * (max - min);
  }

  /** Returns a number in [min, max) that is usually close to `min`. */
  skewed(min: number, max: number): number {
    return min + (max - min) * this.float() ** 4;
  }

  /** Returns true with the given probability. */
  chance(probability: number): boolean {
    return this.float() < probability;
  }

  /** Returns one of the elements. @throws Error if the list is empty. */
  pick<T>(from: readonly T[]): T {
    const picked = from[this.int(0, from.length)];
    if (picked === undefined) throw new Error("cannot pick from an empty list");
    return picked;
  }

  /** Returns a copy in random order. */
  shuffled<T>(from: readonly T[]): T[] {
    const left = [...from];
    const result: T[] = [];
    while (left.length > 0) result.push(...left.splice(this.int(0, left.length), 1));
    return result;
  }
}
