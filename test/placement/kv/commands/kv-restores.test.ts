// How the revision of a key compares with one that a client knows, in a store that was restored twice.

import { expect, test } from "vitest";
import { compareModRevision } from "../../../../src/placement/kv/commands/kv-restores.js";

/** The backups were of revision 10, and of 5 revisions after the first restore. */
const [FIRST, SECOND] = [1_000_000_010n, 2_000_000_015n];

test.each([
  ["the last one of the first backup", 10n, [-1, -1, 0, 1]],
  ["one that the first restore has undone", 11n, [-1, 1, 1, 1]],
  ["the last one that the first restore has left out", FIRST - 1n, [-1, 1, 1, 1]],
  ["the one with which the restored store began", FIRST, [-1, -1, -1, 1]],
  ["the last one of the second backup", FIRST + 5n, [-1, -1, -1, 0]],
  ["one that the second restore has undone", FIRST + 6n, [-1, 1, 1, 1]],
  ["the present one", SECOND, [-1, -1, -1, -1]],
])(
  "a key that is missing, or was last written at 9, 10 or before the second backup, and %s",
  (_, known, orders) => {
    const written = [0n, 9n, 10n, FIRST + 5n];
    expect(written.map((modRevision) => compareModRevision(modRevision, known, [FIRST, SECOND]))).toEqual(
      orders,
    );
  },
);
