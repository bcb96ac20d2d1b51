// What the retry of a keyed write learns from a SqliteStateMachine, which may have rejected the first command.

import { expect, test } from "vitest";
import { SILENT } from "../../src/raft/runtime/options.js";
import { testCluster } from "../../src/testing.js";
import { command, read, rejectionCode, release, TOPICS, topic } from "./support.js";

test("a retry whose rejection is no longer kept is not reported as applied", async () => {
  await using cluster = await testCluster({ size: 1, machine: release([TOPICS]), logger: SILENT });
  const rejected = command(topic("orders"), { ending: "throws" });
  const key = { idempotencyKey: "order-1" };
  expect(await rejectionCode(cluster.node(1).write(rejected, key))).toBe("busy");
  // These results displace the rejection.
  const large = command("SELECT hex(zeroblob(3000000))");
  for (let count = 0; count < 6; count += 1)
    await cluster.node(1).write(large, { idempotencyKey: `large-${count}` });
  await cluster.tick(10);
  await expect(cluster.node(1).write(rejected, key)).rejects.toMatchObject({
    code: "invalidArgument",
    message: expect.stringContaining("no longer kept"),
    outcome: "unknown",
  });
  expect(await read(cluster.node(1), "SELECT * FROM topics")).toEqual([]);
});
