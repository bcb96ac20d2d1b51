// Tests the upgrade from the first release to the second under faults.

import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "raft-node/testing";
import { machine as deployed, expireSilentBrokers } from "./machine.js";
import { allPlacements, machine } from "./release-2.js";

test("a rolling upgrade keeps every partition, on a live broker whenever there is one", async () => {
  await simulate({
    machine,
    upgradeFrom: deployed,
    seeds: 2,
    steps: 50,
    onOpen: (node) => expireSilentBrokers(node, 3_000),
    workload: ({ node: { commands }, random, step }) =>
      random.chance(0.9)
        ? commands.registerBroker({ id: random.int(1, 8), address: `host-${random.int(0, 3)}:9092` })
        : commands.createTopic({ name: `topic-${step}`, partitions: 2 }),
    invariant(state) {
      // The first release has its own tests.
      if (!("placements" in state)) return;
      const placements = allPlacements(state);
      assert.equal(placements.length, 2 * [...state.topics.range()].length);
      if (state.brokers.range().next().done) return;
      for (const { brokerId, brokerAddress } of placements)
        assert.equal(state.brokers.get(brokerId)?.address, brokerAddress);
    },
  });
});
