// The calling node refuses writes only under overload, and then keeps the backlog short. A model stands for the cluster.

import { expect, test } from "vitest";
import { Admission } from "../../../src/raft/routing/admission.js";
import { DEFAULT_CALL_BUDGET } from "../../../src/raft/routing/request.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { drainMicrotasks } from "../../../src/testing/time/microtasks.js";

const STEP_MS = 10;

interface Tally {
  applied: number;
  refused: number;
  late: number;
}

/** The cluster completes `perStep` calls in each step, in order, and also spends that time on calls that have timed out. */
function cluster(perStep: number, roundTripMs = 0) {
  const clock = new ManualClock();
  const admission = new Admission(clock, DEFAULT_CALL_BUDGET);
  const speed = { perStep, roundTripMs };
  const queue: { readyMs: number; end: () => void }[] = [];
  const call = (count: number, deadlineMs: number, tally: Tally = { applied: 0, refused: 0, late: 0 }) => {
    const sentMs = clock.nowMs();
    const write = () =>
      new Promise<void>((resolve, reject) => {
        const end = () =>
          clock.nowMs() - sentMs <= deadlineMs
            ? resolve()
            : reject(new RaftNodeError("deadlineExceeded", ""));
        queue.push({ readyMs: sentMs + speed.roundTripMs, end });
      });
    for (let nth = 0; nth < count; nth += 1) {
      admission.run(deadlineMs, write).then(
        () => tally.applied++,
        ({ code }: RaftNodeError) => tally[code === "inboxFull" ? "refused" : "late"]++,
      );
    }
    return tally;
  };
  /** Makes `count` calls in each step. The tally grows as they end. */
  const offer = async (count: number, durationMs: number, deadlineMs = 1_000) => {
    const tally = call(0, deadlineMs);
    for (let ms = 0; ms < durationMs; ms += STEP_MS) {
      call(count, deadlineMs, tally);
      clock.jump(STEP_MS);
      const ready = queue.slice(0, speed.perStep).filter(({ readyMs }) => readyMs <= clock.nowMs());
      for (const { end } of queue.splice(0, ready.length)) end();
      await clock.settle();
    }
    return tally;
  };
  return { speed, call, offer };
}

test.each([
  { factor: 2, roundTripMs: 0 },
  { factor: 5, roundTripMs: 0 },
  { factor: 2, roundTripMs: 300 },
])("an overloaded node completes its capacity, and no call is late: %o", async ({ factor, roundTripMs }) => {
  const { offer } = cluster(4, roundTripMs);
  await offer(4 * factor, 4_000);
  const tally = await offer(4 * factor, 3_000);
  await offer(0, 1_000);
  expect(tally.late).toBe(0);
  expect(tally.applied).toBeGreaterThan(0.95 * 1_200);
});

test("an overloaded node keeps its throughput when the round trip becomes longer", async () => {
  const { speed, offer } = cluster(4);
  await offer(8, 2_000);
  speed.roundTripMs = 400;
  await offer(8, 4_000);
  expect((await offer(8, 3_000)).applied).toBeGreaterThan(0.8 * 1_200);
});

test("an overload continues while a node that has become faster still has a long backlog", async () => {
  const { speed, offer } = cluster(4);
  await offer(8, 4_000);
  speed.perStep = 6;
  await offer(6, 1_500);
  speed.perStep = 4;
  const tally = await offer(12, 2_000);
  await offer(0, 2_000);
  expect(tally.late).toBe(0);
});

test("a burst that fits its deadlines succeeds whole, also when it arrives gradually", async () => {
  const { offer } = cluster(4);
  const tally = await offer(8, 900);
  await offer(0, 1_000);
  expect(tally).toEqual({ applied: 720, refused: 0, late: 0 });
});

test("bursts that fit succeed again after an overload", async () => {
  const { call, offer } = cluster(4);
  await offer(20, 3_000);
  await offer(0, 1_000);
  const burst = call(390, 1_000);
  await offer(0, 1_000);
  expect(burst.applied).toBe(390);
});

test("a refusal comes in a later turn, so that a caller that retries at once cannot block the event loop", async () => {
  const { call, offer } = cluster(4);
  await offer(20, 3_000);
  const tally = call(100, 1_000);
  await drainMicrotasks();
  expect(tally.refused).toBe(0);
  await offer(0, STEP_MS);
  expect(tally.refused).toBeGreaterThan(0);
});

test("a pause does not make a healthy node refuse", async () => {
  const { speed, call, offer } = cluster(100);
  await offer(2, 500);
  speed.perStep = 0;
  const paused = await offer(2, 1_500);
  speed.perStep = 100;
  const after = await offer(2, 20);
  const burst = call(2_000, 1_000);
  await offer(0, 1_000);
  expect([paused.refused, after.refused, burst.applied]).toEqual([0, 0, 2_000]);
});

test("a timeout on a slow network does not make a healthy node refuse", async () => {
  const { speed, call, offer } = cluster(100, 60);
  await offer(2, 2_000, 500);
  speed.roundTripMs = 340;
  await offer(2, 3_000, 500);
  speed.roundTripMs = 460;
  const hurried = call(1, 450);
  await offer(2, 500, 500);
  speed.roundTripMs = 340;
  const after = await offer(2, 3_000, 500);
  expect([hurried.late, after.refused]).toEqual([1, 0]);
});

test("an overload of calls with short deadlines does not refuse those with long ones", async () => {
  const { call, offer } = cluster(4);
  await offer(20, 3_000);
  const patient = call(1_000, 4_000);
  await offer(20, 4_000);
  expect(patient.applied).toBe(1_000);
});
