// Automatic compaction on a manual clock: it removes everything beyond the retention, and nothing else.

import { expect, test } from "vitest";
import {
  type AutoCompaction,
  startAutoCompaction,
} from "../../../../src/store/kv/history/kv-auto-compaction.js";
import { RevisionTimes } from "../../../../src/store/kv/metadata/revision-times.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { gate } from "../../../support/gate.js";

const STEP_MS = 1_000;
const RETENTION_STEPS = 60;
const BY_AGE = { retentionMs: RETENTION_STEPS * STEP_MS };

/** Two nodes that apply the same log. */
function start(retention: AutoCompaction, allowed = 7) {
  const clock = new ManualClock();
  const times = new RevisionTimes();
  const machine = {
    revision: 0n,
    compactedRevision: 0n,
    commandFormats: { allowed },
    get revisionTimes() {
      return times.marks;
    },
  };
  const cluster = { leaderId: 1, clockErrorMs: 0 };
  const requested: string[] = [];
  const refusals: Error[] = [];
  const startNode = (id: number): (() => void) => {
    const { open: stop, opened: stopped } = gate();
    const node = {
      stopped,
      get isLeader() {
        return id === cluster.leaderId;
      },
    };
    const writer = {
      compact: async (revision: bigint) => {
        const refusal = refusals.pop();
        if (refusal !== undefined) throw refusal;
        requested.push(node.isLeader ? `${id}: ${revision}` : "a follower");
        machine.compactedRevision = revision;
      },
      markTime: async (timeMs: bigint) => {
        if (!node.isLeader || allowed < 7) requested.push("a forbidden mark");
        times.mark(machine, timeMs);
      },
    };
    const wallMs = () => clock.nowMs() + cluster.clockErrorMs;
    startAutoCompaction({ retention, node, machine, writer, clock, wallMs });
    return stop;
  };
  let stops = [1, 2].map(startNode);
  const stopAll = async () => {
    for (const stop of stops) stop();
    await clock.settle();
  };
  const restartAll = async () => {
    await stopAll();
    stops = [1, 2].map(startNode);
  };
  /** Advances the clock with one write per step, so the revision equals the number of steps. */
  const pass = async (steps: number) => {
    for (let step = 0; step < steps; step += 1) {
      machine.revision += 1n;
      await clock.advance(STEP_MS);
    }
  };
  return { clock, cluster, machine, requested, refusals, stopAll, restartAll, pass };
}

test.each([
  ["although all nodes restart again and again", 7, true],
  ["while a member runs an earlier version", 6, false],
])("keeps the retention time plus at most 10%% across a leader change, %s", async (_, format, restarts) => {
  const { cluster, machine, requested, restartAll, pass } = start(BY_AGE, format);
  for (let step = 1; step <= 300; step += 1) {
    await pass(1);
    if (step === 150) cluster.leaderId = 2;
    if (restarts && step % 2 === 0) await restartAll();
    const kept = Number(machine.revision - machine.compactedRevision);
    expect(kept).toBeGreaterThanOrEqual(Math.min(step, RETENTION_STEPS));
    expect(kept).toBeLessThanOrEqual(1.1 * RETENTION_STEPS);
  }
  expect(new Set(requested.map((line) => line.split(":")[0]))).toEqual(new Set(["1", "2"]));
});

test("an idle store is compacted to its last revision, also after a clock was far ahead", async () => {
  const { clock, cluster, machine, pass } = start(BY_AGE);
  cluster.clockErrorMs = 1e9;
  await pass(1);
  cluster.clockErrorMs = 0;
  await clock.advance(2 * BY_AGE.retentionMs);
  const { revisionTimes } = machine;
  await clock.advance(BY_AGE.retentionMs);
  expect(machine.compactedRevision).toBe(1n);
  expect(machine.revisionTimes, "no further marks").toBe(revisionTimes);
});

test("keeps a number of revisions, and compacts every five minutes and after a restart", async () => {
  const { requested, restartAll, pass } = start({ retentionRevisions: 7 });
  await pass(310);
  expect(requested).toEqual(["1: 1", "1: 301"]);
  await restartAll();
  await pass(1);
  expect(requested.at(-1)).toBe("1: 304");
});

test("retries a rejected compaction until the node stops", async () => {
  const { clock, requested, refusals, stopAll, pass } = start({ retentionRevisions: 7 });
  refusals.push(new Error("temporarily unavailable"), new Error("temporarily unavailable"));
  await pass(20);
  expect(requested).toEqual(["1: 3"]);
  await stopAll();
  expect(clock.timerCount).toBe(0);
});
