// The page detects violations of Raft's safety properties, which a faulty core would cause.

import { expect, test } from "vitest";
import { Safety, type SeenNode } from "../../src/playground/session/safety.js";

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
    "nothing, where followers lag and leaders follow each other",
    [
      [node(1, 2, [1, 2, 2], 2, "leads"), node(2, 2, [1, 2], 2), node(3, 2, [1], 1)],
      [node(1, 3, [1, 2, 2], 2), node(2, 3, [1, 2, 3], 3, "leads"), node(3, 3, [1, 2], 2)],
    ],
    [],
  ],
  [
    "a second leader of a term, also when the first leads no more",
    [[node(1, 2, [1], 1, "leads")], [node(1, 2, [1], 1), node(2, 2, [1], 1, "leads")]],
    ["election: nodes 1 and 2 both led term 2"],
  ],
  [
    "another entry in the place of one that was committed",
    [[node(1, 2, [1, 2], 2)], [node(2, 3, [1, 3], 2)]],
    ["stateMachine: entry 2 is committed as one of term 2 and as one of term 3"],
  ],
  [
    "a leader that lacks what an earlier term has committed",
    [[node(1, 2, [1, 2], 2, "leads")], [node(2, 3, [1], 1, "leads")]],
    ["completeness: node 2 leads without entry 2"],
  ],
  [
    "logs that agree behind an entry in which they differ",
    [[node(1, 4, [1, 2, 4], 1), node(2, 4, [1, 3, 4], 1)]],
    ["matching: nodes 1 and 2 differ at entry 2, and agree behind it"],
  ],
])("reports %s", (_, steps, told) => {
  const safety = new Safety();
  const violations = steps.map((nodes) => safety.check(nodes));
  expect(violations.flat().map(({ property, what }) => `${property}: ${what}`)).toEqual(told);
  // An unchanged violation is not reported again.
  expect(safety.check(steps.at(-1) ?? [])).toEqual([]);
});
