// Checks the number of earlier restores and recoveries, which decides how far a restored or recovered cluster jumps ahead.

import { shown } from "../util/shown.js";

/** Limited because the store keeps a record of each restore. */
export const MAX_RESTORED_BEFORE = 1_000;

export function checkRestoredBefore(count: number, errorOf: (problem: string) => Error): void {
  if (Number.isInteger(count) && count >= 0 && count <= MAX_RESTORED_BEFORE) return;
  throw errorOf(`restoredBefore must be an integer from 0 to ${MAX_RESTORED_BEFORE}, got ${shown(count)}`);
}
