// The random work of a handler. The same program runs on the table of a leader, and later on the table of the serial model.

import { Random } from "../../../../src/testing/time/random.js";

export interface Row {
  readonly group: number;
  readonly size: number;
  /** The run of a handler that has written it. */
  readonly run: number;
}

export type Fields = readonly [keyof Row, ...(keyof Row)[]];

export interface Range {
  readonly start?: number;
  readonly end?: number;
  readonly reverse: boolean;
  readonly limit: number;
}

export interface Rows {
  get(key: number): Row | undefined;
  put(key: number, row: Row): void;
  delete(key: number): boolean;
  range(range: Range): Iterable<[number, Row]>;
}

/** Returns what it has read. `inIndex` lists the rows in the order of the release's index. */
export type Program = (rows: Rows, inIndex: (range: Range) => Iterable<[number, Row]>) => unknown[];

/** Few keys, so that entries in flight touch the same rows. */
export const KEYS = 16;

/** @param deleteShare differs between releases */
export function programOf(seed: number, run: number, deleteShare: number): Program {
  return (rows, inIndex) => {
    const random = new Random(seed);
    const key = (): number => random.int(0, KEYS);
    const page = (): Range => ({ reverse: random.chance(0.5), limit: random.int(1, 6) });
    const write = (at: number): unknown =>
      random.chance(deleteShare)
        ? rows.delete(at)
        : rows.put(at, { group: random.int(0, 3), size: (rows.get(at)?.size ?? 0) + 1, run });
    const steps = [
      () => rows.get(key()),
      () => write(key()),
      () => write(key()),
      () => [...rows.range({ start: key(), end: key() + KEYS / 2, ...page() })],
      () => Array.from(rows.range(page()), (row) => [row, write(random.chance(0.7) ? row[0] : key())]),
      () => [...inIndex(page())],
    ];
    return Array.from({ length: random.int(1, 5) }, () => random.pick(steps)());
  };
}

/** The table of the serial model. */
export class PlainRows implements Rows {
  readonly #rows: (Row | undefined)[] = [];

  get(key: number): Row | undefined {
    return this.#rows[key];
  }

  put(key: number, row: Row): void {
    this.#rows[key] = row;
  }

  delete(key: number): boolean {
    const existed = this.#rows[key] !== undefined;
    this.#rows[key] = undefined;
    return existed;
  }

  *range({ start = 0, end = KEYS, reverse, limit }: Range): Generator<[number, Row]> {
    let left = limit;
    for (let step = 0; step < end - start && left > 0; step += 1) {
      const key = reverse ? end - 1 - step : start + step;
      const row = this.#rows[key];
      if (row === undefined) continue;
      yield [key, row];
      left -= 1;
    }
  }

  all(): [number, Row][] {
    return [...this.range({ reverse: false, limit: KEYS })];
  }

  inIndex(fields: Fields, { reverse, limit }: Range): [number, Row][] {
    const sorted = this.all().sort(([, a], [, b]) => fields.reduce((order, at) => order || a[at] - b[at], 0));
    return (reverse ? sorted.reverse() : sorted).slice(0, limit);
  }

  copy(): PlainRows {
    const copy = new PlainRows();
    for (const [key, row] of this.all()) copy.put(key, row);
    return copy;
  }
}
