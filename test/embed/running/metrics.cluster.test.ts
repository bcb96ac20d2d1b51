// A node's Prometheus metrics across a restart. Counters start at zero, and persisted values are not counters.

import { expect, onTestFinished, test, vi } from "vitest";
import { PlacementClient } from "../../../src/client/client.js";
import { type PlacementCenter, startPlacementCenter } from "../../../src/placement/server.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

async function start(dataDir: string): Promise<PlacementCenter> {
  const center = await startPlacementCenter({
    id: 1n,
    clusterId: "metrics",
    dataDir,
    listen: "127.0.0.1:0",
    http: "127.0.0.1:0",
    members: new Map([[1n, "127.0.0.1:1"]]),
  });
  onTestFinished(() => center.stop());
  await center.node.leaderKnown({ deadlineMs: 20_000 });
  await center.node.readIndex({ deadlineMs: 20_000 });
  return center;
}

/** Returns the type and value of each metric that has no labels. */
async function scrape({ httpAddress }: PlacementCenter): Promise<Map<string, string>> {
  const text = await (await fetch(`http://127.0.0.1:${httpAddress?.port}/metrics`)).text();
  const types = new Map(
    [...text.matchAll(/^# TYPE (\w+) (\w+)$/gm)].map(([, name = "", type]) => [name, type]),
  );
  return new Map(
    [...text.matchAll(/^(\w+) (\S+)$/gm)].map(([, name = "", value]) => [
      name,
      `${types.get(name)} ${value}`,
    ]),
  );
}

test("log positions are gauges, and the applied counter resets on a restart", async () => {
  const dataDir = temporaryFolder();
  const first = await start(dataDir);
  const client = new PlacementClient({ endpoints: [`127.0.0.1:${first.address.port}`], deadlineMs: 20_000 });
  for (let round = 0; round < 50; round += 1) await client.set(`key-${round}`, "value");
  await client.close();
  const before = await scrape(first);
  const { applied } = first.node.status();
  expect(before.get("raftnode_server_proposals_committed_total")).toBe(`gauge ${applied}`);
  expect(before.get("raftnode_server_proposals_applied_total")).toBe(`gauge ${applied}`);
  expect(before.get("raftnode_server_entries_applied_total")).toMatch(/^counter (5\d|6\d)$/);
  await first.stop();

  const second = await start(dataDir);
  const after = await scrape(second);
  expect(after.get("raftnode_server_proposals_applied_total")).toBe(`gauge ${second.node.status().applied}`);
  expect(after.get("raftnode_server_entries_applied_total")).toMatch(/^counter \d$/);
});

test("the process start time does not change with the wall clock", async () => {
  const dataDir = temporaryFolder();
  const center = await start(dataDir);
  const started = (await scrape(center)).get("process_start_time_seconds");
  const now = Date.now();
  const clock = vi.spyOn(Date, "now").mockReturnValue(now + 3_600_000);
  onTestFinished(() => clock.mockRestore());
  expect((await scrape(center)).get("process_start_time_seconds")).toBe(started);
  expect(started).toMatch(/^gauge \d{10}/);
});
