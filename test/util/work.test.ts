import { AsyncLocalStorage } from "node:async_hooks";
import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, test, vi } from "vitest";
import { Lane } from "../../src/util/lane.js";
import { runInBackground, runInTurns, type Work } from "../../src/util/work.js";
import { BusyClock } from "../support/busy-clock.js";

function* steps(clock: BusyClock, count: number): Work<number> {
  for (let step = 0; step < count; step += 1) yield clock.jump(1);
  return count;
}

const COUNTS = Array.from({ length: 100 }, (_, at) => 1 + (at % 20));

test("background work of many groups shares the budget of a turn", async () => {
  const clock = new BusyClock();
  const longestMs = await clock.longestTurnOf(async () => {
    const results = COUNTS.map((count) => runInBackground(steps(clock, count), clock));
    expect(await Promise.all(results)).toEqual(COUNTS);
  });
  expect(longestMs).toBeLessThanOrEqual(15);
});

test("the later slices of many calls share the budget of a turn", async () => {
  const clock = new BusyClock();
  const results = COUNTS.map((count) => runInTurns(steps(clock, count), clock));
  expect(await clock.longestTurnOf(() => Promise.all(results))).toBeLessThanOrEqual(10);
});

test("cancelled work releases what it holds", async () => {
  const clock = new BusyClock();
  const call = new AbortController();
  let isReleased = false;
  function* work(): Work<void> {
    try {
      yield* steps(clock, 1_000);
    } finally {
      isReleased = true;
    }
  }
  const result = runInTurns(work(), clock, call);
  call.abort(new Error("cancelled"));
  await expect(result).rejects.toThrow("cancelled");
  expect(isReleased).toBe(true);
});

test("tasks run in arrival order, also after one has thrown", async () => {
  const clock = new BusyClock();
  const order: number[] = [];
  const tasks: Promise<unknown>[] = [];
  for (const id of COUNTS.keys()) {
    const task = Lane.of(clock, "reads").runLater(() => {
      order.push(id);
      clock.jump(1);
      throw id;
    });
    tasks.push(task.catch((error: unknown) => error));
    if (id % 7 === 0) await nextTurn();
  }
  expect(await Promise.all(tasks)).toEqual([...COUNTS.keys()]);
  expect(order).toEqual([...COUNTS.keys()]);
});

test("the time of whoever awaits a turn counts against its budget", async () => {
  const clock = new BusyClock();
  const lane = Lane.of(clock, "feeds");
  const all = () => Promise.all(COUNTS.map(() => lane.next().then(() => clock.jump(1))));
  expect(await clock.longestTurnOf(all)).toBeLessThanOrEqual(10);
});

test("a task that has waited runs in the async context of its caller", async () => {
  const lane = Lane.of(new BusyClock(), "reads");
  const tenant = new AsyncLocalStorage<string>();
  const seen = ["a", "b"].map((name) => tenant.run(name, () => lane.runLater(() => tenant.getStore())));
  expect(await Promise.all(seen)).toEqual(["a", "b"]);
  tenant.disable();
});

test("a lane recovers from fake timers that have dropped its turn", async () => {
  const lane = Lane.of(new BusyClock(), "reads");
  vi.useFakeTimers();
  lane.charge(100);
  vi.useRealTimers();
  expect(await lane.runLater(() => "served")).toBe("served");
});

test.each([
  { programMs: 50, lanes: ["reads"], longestMs: 100 },
  { programMs: 40, lanes: ["reads", "feeds", "commands", "responses"], longestMs: 80 },
  { programMs: 500, lanes: ["reads", "feeds"], longestMs: 600 },
  { programMs: 50, lanes: ["background"], longestMs: 100 },
  { programMs: 50, lanes: ["commands", "background"], longestMs: 100 },
  { programMs: 0, lanes: ["reads", "feeds", "commands", "responses"], longestMs: 30 },
] as const)(
  "in a program that works in slices of $programMs ms, $lanes extend a turn to $longestMs ms",
  async ({ programMs, lanes, longestMs }) => {
    const clock = new BusyClock();
    let waiting = 1_000 * lanes.length;
    const task = (): void => {
      clock.jump(1);
      waiting -= 1;
    };
    for (const lane of lanes)
      for (let count = 0; count < 1_000; count += 1) void Lane.of(clock, lane).runLater(task);
    const turnsMs: number[] = [];
    while (waiting > 0) {
      const startedMs = clock.nowMs();
      clock.jump(programMs);
      await nextTurn();
      turnsMs.push(clock.nowMs() - startedMs);
    }
    // The first turns serve fewer tasks.
    expect(turnsMs[9]).toBe(longestMs);
  },
);

test("a command does not wait behind background work", async () => {
  const clock = new BusyClock();
  const results = COUNTS.map((count) => runInBackground(steps(clock, count), clock));
  const startedMs = clock.nowMs();
  await Lane.of(clock, "commands").next();
  expect(clock.nowMs() - startedMs).toBeLessThanOrEqual(5);
  await Promise.all(results);
});
