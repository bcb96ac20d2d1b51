// Compares the states of two releases, which may be larger than memory.

import { Readable } from "node:stream";
import type { Machine } from "../../database/machine.js";
import { openMachine } from "../../database/open-machine.js";
import type { TypedStateMachine } from "../../database/typed-state-machine.js";
import { SILENT } from "../../raft/runtime/options.js";
import type { ContentRecord, StateContents } from "../../raft/runtime/ports/state-machine.js";
import { collectBody } from "../memory-snapshots.js";
import { difference, MAX_DIFFERENCES } from "../simulator/state-view.js";
import { STOPPED_CLOCK } from "../time/stopped-clock.js";

/** Returns the first differences. The new release restores the old state first, because it may add fields. */
export async function stateDifferences(
  previous: TypedStateMachine,
  next: TypedStateMachine,
): Promise<string[]> {
  if (next.definition.storage.tables !== undefined) return contentDifferences(previous, next);
  const upgraded = await restoredBy(next.machine, previous);
  // `initial` may return other values each time, and a cluster records those of one replica.
  const { appliedIndex: index, ledger } = upgraded;
  await upgraded.apply([{ index, term: 1n, data: next.setupEntry(ledger.format, true) }], index);
  return contentDifferences(upgraded, next);
}

/** Returns what a release in memory makes of a replica's snapshot. */
export async function restoredBy(machine: Machine, source: TypedStateMachine): Promise<TypedStateMachine> {
  const snapshot = await source.snapshot();
  const body = await collectBody((sink) => snapshot.write(sink)).finally(() => snapshot.release());
  const restored = await openMachine(machine, { clock: STOPPED_CLOCK, logger: SILENT });
  await restored.restore(source.appliedIndex, Readable.from(body));
  return restored;
}

async function contentDifferences(previous: TypedStateMachine, next: TypedStateMachine): Promise<string[]> {
  const sides = [await previous.contents(), await next.contents()];
  try {
    const unmatched = await unmatchedRecords(sides);
    const describe = (record: ContentRecord): ContentRecord => sides[1]?.describe?.(record) ?? record;
    return [...unmatched]
      .slice(0, MAX_DIFFERENCES)
      .map(([key, [left, right]]) => difference(String(describe([key, ""])[0]), left, right));
  } finally {
    for (const side of sides) side?.release?.();
  }
}

/** Both sides list their records in nearly the same order, so few of them wait for their counterpart. */
async function unmatchedRecords(
  sides: readonly (StateContents | undefined)[],
): Promise<Map<string, string[]>> {
  const iterators = await Promise.all(
    sides.map(async (side) => ((await side?.records) ?? [])[Symbol.iterator]()),
  );
  const unmatched = new Map<string, string[]>();
  for (let hasMore = true; hasMore;) {
    hasMore = false;
    for (const [side, iterator] of iterators.entries()) {
      const { done, value: record } = iterator.next();
      if (done === true) continue;
      hasMore = true;
      const key = String(record[0]);
      const values = unmatched.get(key) ?? [];
      values[side] = String(record[1]);
      if (values[0] === values[1]) unmatched.delete(key);
      else unmatched.set(key, values);
    }
  }
  return unmatched;
}
