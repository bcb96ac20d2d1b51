// Automatic compaction on a manual clock: it removes everything beyond the retention, and nothing else.

import { expect, test } from "vitest";
import {
  type AutoCompaction,
  startAutoCompaction,
} from "../../../../src/placement/kv/history/kv-auto-compaction.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;

/** Two nodes that apply the same log. */
function start(retention: AutoCompaction) {
  const clock = new ManualClock();
  const machine = { revision: 0n, compactedRevision: 0n };
  const requested: string[] = [];
  const refusals: Error[] = [];
  const stops: (() => void)[] = [];
  const nodes = [1, 2].map((id) => {
    const node = { isLeader: id === 1, stopped: new Promise<void>((resolve) => stops.push(resolve)) };
    const compact = async (revision: bigint) => {
      if (!node.isLeader) {
        requested.push(`${id}, which does not lead`);
        return;
      }
      const refusal = refusals.pop();
      if (refusal !== undefined) throw refusal;
      requested.push(`${id}: ${revision}`);
      machine.compactedRevision = revision;
    };
    startAutoCompaction({ retention, node, machine, compact, clock });
    return node;
  });
  const [first, second] = nodes;
  if (first === undefined || second === undefined) throw new Error("expected two nodes");
  /** Advances the clock with one write per minute, so the revision equals the number of minutes. */
  const passMinutes = async (minutes: number) => {
    for (let minute = 0; minute < minutes; minute += 1) {
      machine.revision += 1n;
      await clock.advance(MINUTE_MS);
    }
  };
  const handOver = () => {
    [first.isLeader, second.isLeader] = [second.isLeader, first.isLeader];
  };
  return { clock, machine, requested, refusals, stops, passMinutes, handOver };
}

test("keeps the retention time plus at most 10%, even across a leader change", async () => {
  const { machine, requested, passMinutes, handOver } = start({ retentionMs: HOUR_MS });
  await passMinutes(65);
  expect(requested).toEqual([]);
  for (let minute = 66; minute <= 300; minute += 1) {
    await passMinutes(1);
    if (minute === 150) handOver();
    expect(machine.revision - machine.compactedRevision).toBeGreaterThanOrEqual(60n);
    expect(machine.revision - machine.compactedRevision).toBeLessThanOrEqual(66n);
  }
  expect(new Set(requested.map((line) => line.split(":")[0]))).toEqual(new Set(["1", "2"]));
});

test("keeps a number of revisions, and does not compact without new writes", async () => {
  const { machine, requested, passMinutes } = start({ retentionRevisions: 7 });
  await passMinutes(5);
  expect(requested).toEqual([]);
  await passMinutes(5);
  expect(requested).toEqual(["1: 3"]);
  machine.revision -= 1n;
  await passMinutes(1);
  expect(requested).toEqual(["1: 3"]);
});

test("retries a rejected compaction until the node stops", async () => {
  const { clock, requested, refusals, stops, passMinutes } = start({ retentionRevisions: 7 });
  refusals.push(new Error("temporarily unavailable"), new Error("temporarily unavailable"));
  await passMinutes(20);
  expect(requested).toEqual(["1: 13"]);
  for (const [at, stop] of stops.entries()) {
    stop();
    await clock.settle();
    expect(clock.timerCount).toBe(stops.length - 1 - at);
  }
});
