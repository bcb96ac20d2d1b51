// The log of a node as a list.

import { type Entry, NO_LIMIT, type RawNode } from "../../../raft/core/index.js";

/** Returns all entries that are not compacted, whether or not they are persisted. */
export function entriesOf({ log }: RawNode["raft"]): readonly Entry[] {
  const first = log.firstIndex();
  const last = log.lastIndex();
  return last < first ? [] : log.slice(first, last + 1n, NO_LIMIT, { canAsync: false, purpose: "other" });
}
