// Compares a key's revision with one that a client knows, in a store that was restored twice.

import { expect, test } from "vitest";
import { compareModRevision } from "../../../../src/store/kv/commands/kv-restores.js";

/** The backups were taken at revision 10, and 5 revisions after the first restore. */
const [FIRST, SECOND] = [1_000_000_010n, 2_000_000_015n];

test.each([
  ["the last revision of the first backup", 10n, [-1, -1, 0, 1]],
  ["a revision undone by the first restore", 11n, [-1, 1, 1, 1]],
  ["the last revision skipped by the first restore", FIRST - 1n, [-1, 1, 1, 1]],
  ["the first revision of the restored store", FIRST, [-1, -1, -1, 1]],
  ["the last revision of the second backup", FIRST + 5n, [-1, -1, -1, 0]],
  ["a revision undone by the second restore", FIRST + 6n, [-1, 1, 1, 1]],
  ["the current revision", SECOND, [-1, -1, -1, -1]],
])("compares missing and existing keys with %s", (_, known, orders) => {
  const written = [0n, 9n, 10n, FIRST + 5n];
  expect(written.map((modRevision) => compareModRevision(modRevision, known, [FIRST, SECOND]))).toEqual(
    orders,
  );
});
