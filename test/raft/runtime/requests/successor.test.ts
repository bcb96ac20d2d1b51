// Tests which node a leader transfers leadership to if no target is given.

import { expect, test } from "vitest";
import type { ProgressStatus } from "../../../../src/raft/core/status.js";
import { canTakeOver, mostUpToDate } from "../../../../src/raft/runtime/requests/transfer.js";
import { progressOf } from "../../../support/progress.js";

interface Candidate extends Partial<ProgressStatus> {
  readonly isSilent?: boolean;
  readonly backlog?: number;
}

const GOOD = { matched: 20n, committedIndex: 20n };

/** Ordered from best to worst. Each differs from the best in one respect. */
const RANKS: Readonly<Record<string, Candidate>> = {
  "is fully caught up": GOOD,
  "lacks some of the log": { ...GOOD, matched: 10n },
  "lags a little": { ...GOOD, backlog: 2 },
  "lags far": { ...GOOD, backlog: 15 },
  "has no free space": { ...GOOD, backlog: Number.POSITIVE_INFINITY },
  "restores a snapshot": { ...GOOD, committedIndex: 3n },
  "does not respond": { ...GOOD, isSilent: true },
};

function chosen(...candidates: readonly Candidate[]): bigint | undefined {
  const at = (id: bigint) => candidates[Number(id) - 2];
  const self = progressOf({ ...GOOD, id: 1n, matched: 30n });
  const learner = progressOf({ ...GOOD, id: 9n, matched: 30n, learner: true });
  const others = candidates.map((candidate, nth) => progressOf({ ...candidate, id: BigInt(nth + 2) }));
  return mostUpToDate({ progress: [self, ...others, learner], firstIndex: 5n }, 1n, {
    isActive: (id) => at(id)?.isSilent !== true,
    backlogOf: (id) => at(id)?.backlog ?? 0,
  });
}

const ranked = Object.entries(RANKS);

test.each(ranked)("a voter that %s is preferred to every worse one", (name, better) => {
  const rank = ranked.findIndex(([other]) => other === name);
  for (const [other, worse] of ranked.slice(rank + 1))
    expect([chosen(better, worse), chosen(worse, better)], other).toEqual([2n, 3n]);
  expect(chosen(better)).toBe(2n);
});

test("a learner is never chosen", () => {
  expect(chosen()).toBeUndefined();
});

test("a voter can take over if it replicates and has applied all compacted entries", () => {
  const able = (["Replicate", "Probe", "Snapshot"] as const).flatMap((state) =>
    [3n, 4n].map((committedIndex) => ({ state, committedIndex })).filter((peer) => canTakeOver(peer, 5n)),
  );
  expect(able).toEqual([{ state: "Replicate", committedIndex: 4n }]);
});
