// A rawCluster carries as much work at once as the core accepts.

import { expect, test } from "vitest";
import { DEFAULT_CONFIG } from "../../../src/raft/core/index.js";
import { rawCluster } from "../../../src/testing/raw/raw-cluster.js";

test("a leader confirms as many reads as may be pending", () => {
  const cluster = rawCluster();
  const leader = cluster.node(1);
  leader.node.campaign();
  cluster.settle();
  for (let read = 0; read < DEFAULT_CONFIG.maxPendingReads; read += 1)
    leader.node.readIndex(new Uint8Array());
  cluster.settle();
  expect(leader.readStates.length).toBe(DEFAULT_CONFIG.maxPendingReads);
});
