// Tests the upgrade from each earlier release under faults.

import { test } from "node:test";
import { simulate } from "raft-node/testing";
import { expireSilentBrokers, reassignPartitions } from "./failover.js";
import { invariant } from "./invariant.js";
import { machine } from "./machine.js";
import { machine as first } from "./release-1.js";
import { machine as second } from "./release-2.js";

for (const upgradeFrom of [first, second]) {
  test(`a rolling upgrade from release ${upgradeFrom.version} keeps every partition`, async () => {
    await simulate({
      machine,
      upgradeFrom,
      seeds: 1,
      steps: 50,
      onOpen(node) {
        expireSilentBrokers(node, 3_000);
        reassignPartitions(node);
      },
      workload: ({ node: { commands }, random, step }) =>
        random.chance(0.9)
          ? commands.registerBroker({ id: random.int(1, 8), address: `host-${random.int(0, 3)}:9092` })
          : commands.createTopic({ name: `topic-${step}`, partitions: 2 }),
      invariant,
    });
  });
}
