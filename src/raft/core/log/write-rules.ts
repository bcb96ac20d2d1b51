// The rules that a write to any log must follow. Storages check them before they change anything.

import type { Entry, HardState } from "../../../gen/eraftpb_pb.js";
import { InvariantViolation } from "../errors.js";
import { type LogIndex, NO_NODE } from "../types.js";
import type { Storage } from "./storage.js";

export type LogPositions = Pick<Storage, "firstIndex" | "lastIndex" | "term">;

/**
 * Checks that the entries continue the log without a gap, that their terms never decrease, and that they keep every entry up to
 * `committed`. They may repeat committed entries, as a Ready does if the one before it was not advanced.
 * @throws InvariantViolation
 */
export function requireAppendable(log: LogPositions, entries: readonly Entry[], committed: LogIndex): void {
  const first = entries[0];
  if (first === undefined) return;
  let index = first.index - 1n;
  if (first.index < log.firstIndex() || index > log.lastIndex()) {
    throw new InvariantViolation(
      `append at ${first.index} is not contiguous with the log [${log.firstIndex()}, ${log.lastIndex()}]: ` +
        "store every Ready in order, and its snapshot before its entries",
    );
  }
  let term = log.term(index);
  for (const entry of entries) {
    if (entry.index !== index + 1n || entry.term < term) {
      throw new InvariantViolation(
        `entry (index ${entry.index}, term ${entry.term}) cannot follow (index ${index}, term ${term})`,
      );
    }
    ({ index, term } = entry);
  }
  if (first.index <= committed && entries[Number(committed - first.index)]?.term !== log.term(committed)) {
    throw new InvariantViolation(`entry ${first.index} would replace a committed one`);
  }
}

/** @throws InvariantViolation if the node would forget its term or its vote, and so could vote twice in a term. */
export function requireKeepsVote(before: HardState, { term, vote }: HardState): void {
  if (term === before.term ? vote === before.vote || before.vote === NO_NODE : term > before.term) return;
  throw new InvariantViolation(
    `the hard state would go back from (term ${before.term}, vote ${before.vote}) to (term ${term}, vote ${vote}): ` +
      "store every Ready in order",
  );
}
