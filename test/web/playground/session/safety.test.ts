// The page detects violations of Raft's safety properties, which a faulty core would cause.

import { expect, test } from "vitest";
import { Safety, type SeenNode } from "../../../../src/web/playground/session/safety.js";

/** @param terms the terms of its entries, starting at index 1 */
function node(id: number, term: number, terms: readonly number[], committed: number, role = ""): SeenNode {
  const entries = terms.map((own, at) => ({ index: BigInt(at + 1), term: BigInt(own) }));
  return {
    id: BigInt(id),
    term: BigInt(term),
    isLeader: role === "leads",
    committed: BigInt(committed),
    last: entries.at(-1) ?? { index: 0n, term: 0n },
    firstIndex: 1n,
    entries: () => entries,
  };
}

test.each<[string, readonly (readonly SeenNode[])[], readonly string[]]>([
  [
    "nothing when followers lag and the leader changes",
    [
      [node(1, 2, [1, 2, 2], 2, "leads"), node(2, 2, [1, 2], 2), node(3, 2, [1], 1)],
      [node(1, 3, [1, 2, 2], 2), node(2, 3, [1, 2, 3], 3, "leads"), node(3, 3, [1, 2], 2)],
    ],
    [],
  ],
  [
    "a second leader of a term, even after the first has stepped down",
    [[node(1, 2, [1], 1, "leads")], [node(1, 2, [1], 1), node(2, 2, [1], 1, "leads")]],
    ["election: nodes 1 and 2 both led term 2"],
  ],
  [
    "a committed entry that was replaced",
    [[node(1, 2, [1, 2], 2)], [node(2, 3, [1, 3], 2)]],
    ["stateMachine: entry 2 is committed with both term 2 and term 3"],
  ],
  [
    "a leader without an entry committed in an earlier term",
    [[node(1, 2, [1, 2], 2, "leads")], [node(2, 3, [1], 1, "leads")]],
    ["completeness: node 2 leads without entry 2"],
  ],
  [
    "logs that differ at one entry and agree on a later one",
    [[node(1, 4, [1, 2, 4], 1), node(2, 4, [1, 3, 4], 1)]],
    ["matching: nodes 1 and 2 differ at entry 2, but agree on a later one"],
  ],
])("reports %s", (_, steps, shown) => {
  const safety = new Safety();
  const violations = steps.map((nodes) => safety.check(nodes));
  expect(violations.flat().map(({ property, what }) => `${property}: ${what}`)).toEqual(shown);
  // An unchanged violation is not reported again.
  expect(safety.check(steps.at(-1) ?? [])).toEqual([]);
});
