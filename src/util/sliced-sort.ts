// A stable merge sort that can be paused.

import type { Work } from "./work.js";

const SLICE_ITEMS = 1_024;

export function* sortInSlices<T extends object>(
  items: readonly T[],
  compare: (a: T, b: T) => number,
): Work<T[]> {
  if (items.length <= SLICE_ITEMS) return items.toSorted(compare);
  const middle = items.length >>> 1;
  const left = yield* sortInSlices(items.slice(0, middle), compare);
  const right = yield* sortInSlices(items.slice(middle), compare);
  const sorted: T[] = [];
  for (let inLeft = 0, inRight = 0; ;) {
    const a = left[inLeft];
    const b = right[inRight];
    if (a === undefined || b === undefined) return sorted.concat(left.slice(inLeft), right.slice(inRight));
    const isLeftNext = compare(a, b) <= 0;
    if (isLeftNext) inLeft += 1;
    else inRight += 1;
    if (sorted.push(isLeftNext ? a : b) % SLICE_ITEMS === 0) yield;
  }
}
