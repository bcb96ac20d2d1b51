// The numbers at which a group continues, for data of any age, also after the fixed jumps of version 0.15.0.

import { expect, test } from "vitest";
import { indexAfterJump } from "../../../../src/raft/core/raft/election/jump.js";
import { clockProblem, FIXED_JUMP, termAt } from "../../../../src/raft/runtime/snapshots/jump-clock.js";

const NOW_MS = Date.UTC(2027, 0);
const HOUR_MS = 3_600_000;

test.each([
  ["has never jumped", 10n],
  ["version 0.15.0 has moved ahead", 1_000_000_000_010n],
  ["version 0.15.0 has moved almost to the clock", 1_001_000_000_000_010n],
  ["version 0.15.0 has moved beyond the clock", 3_003_000_000_000_010n],
])("a group that %s goes on, and then refuses a clock that is behind", (_, index) => {
  expect(clockProblem({ index, term: 7n }, NOW_MS)).toBeUndefined();
  const first = indexAfterJump(termAt(NOW_MS), index);
  const second = indexAfterJump(termAt(NOW_MS + 1_000), index);
  expect(first).toBeGreaterThan(index);
  expect(second - first).toBe(1_000_000n);
  expect(second).toBeLessThan(Number.MAX_SAFE_INTEGER);

  // Ten minutes of the clock, in writes.
  const later = { index: first + 600_000_000n, term: termAt(NOW_MS) + 1n };
  expect(clockProblem(later, NOW_MS + HOUR_MS)).toBeUndefined();
  expect(indexAfterJump(termAt(NOW_MS + HOUR_MS), later.index) - first).toBe(3_600_000_000n);
  expect(clockProblem(later, NOW_MS + 300_000)).toContain("301 s behind");
  expect(clockProblem({ ...later, index: first }, NOW_MS - HOUR_MS)).toContain("3601 s behind");
});

test("a group that version 0.15.0 has moved ahead after a jump by the clock goes on", () => {
  const term = termAt(NOW_MS) + 5n;
  const index = indexAfterJump(termAt(NOW_MS), 10n) + FIXED_JUMP;
  expect(clockProblem({ index, term }, NOW_MS + HOUR_MS)).toBeUndefined();
  expect(indexAfterJump(termAt(NOW_MS + HOUR_MS), index)).toBeGreaterThan(index + FIXED_JUMP);
  expect(clockProblem({ index, term }, NOW_MS - HOUR_MS)).toContain("3605 s behind");
});
