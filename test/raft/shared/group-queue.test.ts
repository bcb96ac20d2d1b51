// The order and the pace in which the groups of a process get their jobs.

import { expect, test } from "vitest";
import { GroupQueue, type Job, type JobReason } from "../../../src/raft/shared/group-queue.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { delay } from "../../../src/util/delay.js";

function setUp(maxLimit?: number) {
  const clock = new ManualClock();
  const queue = new GroupQueue(clock, 1_000, maxLimit);
  const request = (reason: JobReason, length: number): Job[] =>
    Array.from({ length }, () => queue.request(reason, () => {}));
  return { clock, queue, request };
}

const running = (jobs: readonly Job[]): number => jobs.filter(({ state }) => state === "running").length;

test("the next job begins when one ends, and an empty queue has no timer", async () => {
  const { clock, request } = setUp(1);
  const jobs = request("leader", 3);
  jobs[0]?.end();
  await clock.settle();
  expect(jobs.map(({ state }) => state)).toEqual(["ended", "running", "waiting"]);
  jobs[2]?.end();
  expect(clock.timerCount).toBe(0);
});

test("urgent jobs do not wait for others, and slow them down without starving them", () => {
  const { request } = setUp(32);
  const [urgent, others] = [request("catchUp", 40), request("routine", 20)];
  expect([running(urgent), running(others)]).toEqual([32, 2]);
  others.at(-1)?.promote("caller");
  expect(others.at(-1)?.state).toBe("running");
});

test("groups with callers get a head start on the elections of idle ones", async () => {
  const { clock, request } = setUp(8);
  const [idle, used] = [request("leader", 20), request("caller", 8)];
  expect([running(idle), running(used)]).toEqual([1, 8]);
  await clock.advance(200);
  expect(running(idle)).toBe(8);
});

test("jobs that never end do not block the queue", async () => {
  const { clock, queue, request } = setUp(1);
  const jobs = request("catchUp", 3);
  expect(queue.emptyForMs("catchUp")).toBe(0);
  await clock.advance(11_000);
  expect([running(jobs), queue.emptyForMs("catchUp")]).toEqual([3, 1_000]);
});

test("more jobs run at once while the event loop is punctual, and fewer when it is late", async () => {
  const { clock, request } = setUp();
  const jobs = request("catchUp", 1_000);
  const atFirst = running(jobs);
  await clock.advance(1_000);
  expect(running(jobs)).toBeGreaterThan(2 * atFirst);
  for (let stalls = 0; stalls < 3; stalls += 1) await clock.stall(200);
  for (const job of jobs) if (job.state === "running") job.end();
  await clock.settle();
  expect(running(jobs)).toBeLessThan(atFirst);
});

test("comparisons take a small share of the time, and each of them runs", async () => {
  const { clock, queue } = setUp();
  let done = 0;
  for (let group = 0; group < 20; group += 1)
    void queue.run("compare", () => delay(clock, 10)).then(() => done++);
  await clock.advance(2_000);
  expect(done).toBeLessThan(10);
  await clock.advance(8_000);
  expect(done).toBe(20);
});
