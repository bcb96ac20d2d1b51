// A change of a lease's TTL must not end it while its holder still relies on the earlier one.

import { expect, onTestFinished, test } from "vitest";
import { defineDatabase, table } from "../../../src/database/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { testCluster } from "../../../src/testing.js";

const LONG_MS = 40_000;
const SHORT_MS = 2_000;

function release(ttlMs: number) {
  return defineDatabase({
    tables: { workers: table<string, { epoch: bigint }>() },
    leases: { workers: { ttlMs } },
    commands: {
      join: {
        apply({ workers }, _, { index }) {
          workers.put("w1", { epoch: index });
          return index;
        },
      },
    },
    queries: { hasJoined: ({ workers }) => workers.has("w1") },
  });
}

/** Starts a cluster in which node 3 runs the second release, and the other nodes the first. */
async function mixedCluster(firstMs: number, secondMs: number) {
  const releases = { upgradeFrom: release(firstMs), machine: release(secondMs) };
  const cluster = await testCluster({ ...releases, logger: SILENT });
  onTestFinished(() => cluster.close());
  await cluster.upgrade(3);
  const wait = (ms: number): Promise<void> => cluster.tick(ms / 100);
  async function lead(id: bigint): Promise<void> {
    await cluster.node(id).queries.hasJoined();
    const leader = await cluster.leader();
    if (leader.id !== id) await cluster.run(leader.raft.transferLeadership(id));
  }
  async function joinAndRenew(): Promise<number> {
    const { commands, leases } = cluster.node(1);
    return leases.workers.renew("w1", await commands.join());
  }
  async function expectEndAfter(ms: number): Promise<void> {
    await wait(ms - 500);
    expect(await cluster.node(1).queries.hasJoined()).toBe(true);
    await wait(2_000);
    expect(await cluster.node(1).queries.hasJoined()).toBe(false);
  }
  return { wait, lead, joinAndRenew, expectEndAfter };
}

test.each([
  { change: "lowered", firstMs: LONG_MS, secondMs: SHORT_MS, long: 1n, short: 3n },
  { change: "raised", firstMs: SHORT_MS, secondMs: LONG_MS, long: 3n, short: 1n },
])("while a $change option is rolled out, a leader grants the longer TTL once more", async (rollout) => {
  const { lead, joinAndRenew, expectEndAfter } = await mixedCluster(rollout.firstMs, rollout.secondMs);
  await lead(rollout.long);
  expect(await joinAndRenew()).toBe(LONG_MS);
  await lead(rollout.short);
  await expectEndAfter(LONG_MS);
});

test("a second leader with the lower option grants the longer TTL too, unless that has passed", async () => {
  const { wait, lead, joinAndRenew, expectEndAfter } = await mixedCluster(SHORT_MS, LONG_MS);
  await lead(3n);
  await joinAndRenew();
  await lead(1n);
  await wait(2 * SHORT_MS);
  await lead(2n);
  await expectEndAfter(LONG_MS);
  await joinAndRenew();
  await lead(1n);
  await expectEndAfter(SHORT_MS);
});

test("a lease that a leader with the lower option has granted gets only that", async () => {
  const { lead, joinAndRenew, expectEndAfter } = await mixedCluster(LONG_MS, SHORT_MS);
  await lead(1n);
  await joinAndRenew();
  await lead(3n);
  expect(await joinAndRenew()).toBe(SHORT_MS);
  await expectEndAfter(SHORT_MS);
});
