// A node's history of its load, with a manual clock.

import { expect, test } from "vitest";
import type { ProgressStatus } from "../../../src/raft/core/status.js";
import { NodeMetrics } from "../../../src/raft/runtime/metrics.js";
import { RecentLoad } from "../../../src/server/monitoring/node-usage.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";

function progressOf(matched: bigint, at: number): ProgressStatus {
  return {
    id: BigInt(at + 1),
    learner: false,
    matched,
    nextIdx: 11n,
    state: "Replicate",
    paused: false,
    recentActive: true,
    pendingSnapshot: 0n,
    pendingRequestSnapshot: 0n,
    inflightCount: 0,
    inflightBytes: 0,
    committedIndex: 0n,
    commitGroupId: 0n,
  };
}

test("keeps five minutes of load in five-second steps", async () => {
  const clock = new ManualClock();
  const counted = new NodeMetrics();
  let progress: ProgressStatus[] = [];
  const status = () => ({ commit: 10n, progress });
  const load = new RecentLoad(clock, {
    get metrics() {
      return counted.view();
    },
    status,
  });
  counted.proposalDuration.record(4);
  counted.proposalDuration.record(6);
  await clock.advance(5_000);
  await clock.advance(2_000);
  expect(load.view()).toEqual([{ ageMs: 2_000, lengthMs: 5_000, writes: 2, writesMs: 10, lagEntries: 0n }]);
  for (let step = 0; step < 60; step += 1) await clock.advance(5_000);
  expect(load.view()).toHaveLength(60);
  expect(load.view().every(({ writes }) => writes === 0)).toBe(true);
  // A leader knows the progress of each member that has responded to it.
  progress = [10n, 4n, 7n, 0n].map(progressOf);
  counted.proposalDuration.record(3);
  await clock.advance(5_000);
  expect(load.view()[59]).toMatchObject({ writes: 1, writesMs: 3, lagEntries: 6n });
  load.stop();
  await clock.advance(5_000);
  expect(load.view()[59]?.ageMs).toBe(7_000);
});
