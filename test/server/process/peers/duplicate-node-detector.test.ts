// Two processes that run as one node are detected. Restarts and delayed requests are not mistaken for that.

import { expect, test } from "vitest";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { DuplicateNodeDetector } from "../../../../src/server/process/peers/host-network.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";

function watch() {
  const clock = new ManualClock();
  const logged: string[] = [];
  const logger = { ...SILENT, error: (_fields: object, message: string) => void logged.push(message) };
  const duplicates = new DuplicateNodeDetector({ clock, logger, isMember: (id) => id < 4n });
  const speak = (...incarnations: string[]) =>
    incarnations.map((each) => `${each} is ${duplicates.isNewest(2n, each) ? "newest" : "older"}`);
  return { clock, logged, duplicates, speak };
}

test("restarts are not reported as duplicates", () => {
  const { clock, logged, speak } = watch();
  expect(speak("a", "a", "b", "a", "b")).toEqual([
    "a is newest",
    "a is newest",
    "b is newest",
    "a is older",
    "b is newest",
  ]);
  clock.jump(60_000);
  expect(speak("b", "c", "d", "d")).toEqual(["b is newest", "c is newest", "d is newest", "d is newest"]);
  expect(logged).toEqual([]);
});

test("logs two alternating processes once a minute", () => {
  const { clock, logged, duplicates, speak } = watch();
  speak("a", "b");
  clock.jump(11_000);
  expect(speak("a", "b", "a")).toEqual(["a is older", "b is newest", "a is older"]);
  expect(logged).toEqual([expect.stringMatching(/two processes run as one node.*stop the one/)]);
  expect(duplicates.members).toEqual([2n]);
  clock.jump(61_000);
  speak("b", "a");
  expect(logged).toHaveLength(2);
  // The newer process has exited.
  clock.jump(61_000);
  speak("a", "a");
  expect(logged).toHaveLength(2);
  clock.jump(31_000);
  expect(duplicates.members).toEqual([]);
});

test("lists a duplicate continuously, not only when it is logged", () => {
  const { clock, logged, duplicates, speak } = watch();
  speak("a", "b");
  for (let times = 0; times < 5; times += 1) {
    clock.jump(11_000);
    speak("a", "b");
    expect(duplicates.members).toEqual([2n]);
  }
  expect(logged).toHaveLength(1);
});

test("does not track non-members", () => {
  const { duplicates } = watch();
  const older = ["a", "b", "a"].filter((each) => !duplicates.isNewest(9n, each));
  expect(older, "mistaken for an older process").toEqual([]);
});

test("reports each duplicate node independently", () => {
  const { clock, logged, duplicates } = watch();
  const speak = (...ids: bigint[]) => {
    for (const id of ids) for (const each of ["a", "b", "a"]) duplicates.isNewest(id, `${each}${id}`);
  };
  speak(3n, 2n);
  expect([logged, duplicates.members]).toEqual([[], []]);
  clock.jump(11_000);
  for (const id of [3n, 2n]) {
    duplicates.isNewest(id, `b${id}`);
    duplicates.isNewest(id, `a${id}`);
  }
  expect([logged.length, duplicates.members]).toEqual([2, [2n, 3n]]);
});
