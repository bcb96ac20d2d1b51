// A call that reads an unfinished index is retried. That holds even if its code catches the error, as its result would be wrong.

import { NotYetReadable } from "../../errors.js";
import { type Catalog, findIndex, type IndexSpec, type StoredIndex } from "../catalog.js";
import { areGapsKnown, lacksGapRecords } from "./index-gaps.js";

const OUTDATED_MEMBER =
  ", and waits for a member that has last run a version before 0.15.0: upgrade it, or remove it";

/** The error that was thrown to the running handler or query. They are synchronous, so one variable serves all of them. */
let interruption: NotYetReadable | undefined;

/**
 * @param needsGaps whether the range may span a row that the index must not omit
 * @throws NotYetReadable until the index is complete
 */
export function finishedIndex(
  catalog: Catalog,
  spec: IndexSpec,
  name: string,
  needsGaps: boolean,
): StoredIndex {
  const index = findIndex(catalog, spec);
  if (index?.state === "ready" && (!needsGaps || areGapsKnown(catalog, index))) return index;
  const cause = needsGaps && lacksGapRecords(catalog) ? OUTDATED_MEMBER : "";
  interruption = new NotYetReadable(`the index ${name} of table ${spec.table} is still being built${cause}`);
  throw interruption;
}

/** @throws NotYetReadable if the function has read an unfinished index, whatever it has returned or thrown */
export function requiringIndexes<T>(userCode: () => T): T {
  interruption = undefined;
  let result: T;
  try {
    result = userCode();
  } catch (error) {
    throw interruption ?? error;
  }
  // The promise of an asynchronous reader must reach its caller, or its rejection would be unhandled.
  if (interruption !== undefined && !(result instanceof Promise)) throw interruption;
  return result;
}
