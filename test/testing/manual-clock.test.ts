// The manual clock for users' tests gives the same guarantees as a real one.

import { expect, test } from "vitest";
import { ManualClock } from "../../src/testing/manual-clock.js";

test("time does not go back when a timer jumps past the target of advance()", async () => {
  const clock = new ManualClock();
  const startMs = clock.nowMs();
  clock.after(10, () => clock.jump(500));
  await clock.advance(100);
  expect(clock.nowMs() - startMs).toBe(510);
});

test("after a stall, a timer that an earlier one has cancelled does not fire", async () => {
  const clock = new ManualClock();
  const fired: string[] = [];
  clock.after(10, () => cancel());
  const cancel = clock.after(20, () => fired.push("cancelled"));
  clock.after(30, () => fired.push("kept"));
  await clock.stall(100);
  expect(fired).toEqual(["kept"]);
});
