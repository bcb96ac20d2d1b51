// Test nodes check their invariants after every input, even when a test calls the RawNode directly.

import { expect, test } from "vitest";
import { InvariantViolation, type RawNode } from "../../../src/raft/core/index.js";
import { TestNode } from "../../support/test-node.js";

test.each<{ input: string; give: (node: RawNode) => unknown }>([
  { input: "a tick", give: (node) => node.tick() },
  { input: "a proposal", give: (node) => node.propose(new Uint8Array(), new Uint8Array()) },
  { input: "a report", give: (node) => node.reportUnreachable(2n) },
  { input: "taking a Ready", give: (node) => node.ready() },
])("a broken invariant is detected on $input", ({ give }) => {
  const { node } = new TestNode(1n, { voters: [1n, 2n] });
  node.raft.log.persisted = 7n;
  expect(() => give(node)).toThrow(InvariantViolation);
});
