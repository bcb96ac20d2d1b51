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
  const asked: string[] = [];
  const refusals: Error[] = [];
  const stops: (() => void)[] = [];
  const nodes = [1, 2].map((id) => {
    const node = { isLeader: id === 1, stopped: new Promise<void>((resolve) => stops.push(resolve)) };
    const compact = async (revision: bigint) => {
      if (!node.isLeader) {
        asked.push(`${id}, which does not lead`);
        return;
      }
      const refusal = refusals.pop();
      if (refusal !== undefined) throw refusal;
      asked.push(`${id}: ${revision}`);
      machine.compactedRevision = revision;
    };
    startAutoCompaction({ retention, node, machine, compact, clock });
    return node;
  });
  const [first, second] = nodes;
  if (first === undefined || second === undefined) throw new Error("there are two nodes");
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
  return { clock, machine, asked, refusals, stops, passMinutes, handOver };
}

test("keeps the retention time plus at most 10%, even across a leader change", async () => {
  const { machine, asked, passMinutes, handOver } = start({ retentionMs: HOUR_MS });
  await passMinutes(65);
  expect(asked).toEqual([]);
  for (let minute = 66; minute <= 300; minute += 1) {
    await passMinutes(1);
    if (minute === 150) handOver();
    expect(machine.revision - machine.compactedRevision).toBeGreaterThanOrEqual(60n);
    expect(machine.revision - machine.compactedRevision).toBeLessThanOrEqual(66n);
  }
  expect(new Set(asked.map((line) => line.split(":")[0]))).toEqual(new Set(["1", "2"]));
});

test("keeps a number of revisions, and does not compact without new writes", async () => {
  const { machine, asked, passMinutes } = start({ retentionRevisions: 7 });
  await passMinutes(5);
  expect(asked).toEqual([]);
  await passMinutes(5);
  expect(asked).toEqual(["1: 3"]);
  machine.revision -= 1n;
  await passMinutes(1);
  expect(asked).toEqual(["1: 3"]);
});

test("retries a rejected compaction until the node stops", async () => {
  const { clock, asked, refusals, stops, passMinutes } = start({ retentionRevisions: 7 });
  refusals.push(new Error("not now"), new Error("not now"));
  await passMinutes(20);
  expect(asked).toEqual(["1: 13"]);
  for (const [at, stop] of stops.entries()) {
    stop();
    await clock.settle();
    expect(clock.timerCount).toBe(stops.length - 1 - at);
  }
});
