// Tests the way from each earlier release to a database.

import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate, testCluster } from "raft-node/testing";
import { moved, moving } from "./database.ts";
import { machine as first } from "./release-1.ts";
import { machine as second } from "./release-2.ts";

function invariant(state: typeof moving.types.state): void {
  if (!("placements" in state)) return;
  const partitions = [...state.topics.range()].reduce((sum, [, count]) => sum + count, 0);
  assert.equal([...state.placements.range()].length, partitions, "a partition is lost");
}

for (const upgradeFrom of [first, second]) {
  test(`a rolling upgrade from release ${upgradeFrom.version} keeps every partition`, async () => {
    await simulate({
      machine: moving,
      upgradeFrom,
      seeds: 1,
      steps: 50,
      workload: ({ node: { commands }, random, step }) =>
        random.chance(0.7)
          ? commands.registerBroker({ id: random.int(1, 8), address: `host-${random.int(0, 3)}:9092` })
          : commands.createTopic({ name: `topic-${step}`, partitions: 2 }),
      invariant,
    });
  });
}

test("the next release needs no earlier definition", async () => {
  const cluster = await testCluster({ machine: moved, upgradeFrom: moving });
  await cluster.node(1).commands.registerBroker({ id: 1, address: "one:9092" });
  for (const id of [1, 2, 3]) await cluster.upgrade(id);
  const { placements } = await cluster.node(1).commands.createTopic({ name: "orders", partitions: 1 });
  assert.equal(placements[0]?.brokerAddress, "one:9092");
});
