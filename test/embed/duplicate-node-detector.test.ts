// Two processes that run as one node are noticed; restarts, and requests that were late on their way, are not taken for that.

import { expect, test } from "vitest";
import { DuplicateNodeDetector } from "../../src/embed/host/duplicate-node-detector.js";
import { SILENT } from "../../src/node/options.js";
import { ManualClock } from "../../src/testing/manual-clock.js";

function watch() {
  const clock = new ManualClock();
  const told: string[] = [];
  const logger = { ...SILENT, error: (_fields: object, message: string) => void told.push(message) };
  const duplicates = new DuplicateNodeDetector({ clock, logger, isMember: (id) => id < 4n });
  const speak = (...incarnations: string[]) =>
    incarnations.map((each) => `${each} is ${duplicates.isNewest(2n, each) ? "newest" : "older"}`);
  return { clock, told, duplicates, speak };
}

test("a node that was restarted, once or often, is one process", () => {
  const { clock, told, speak } = watch();
  expect(speak("a", "a", "b", "a", "b")).toEqual([
    "a is newest",
    "a is newest",
    "b is newest",
    "a is older",
    "b is newest",
  ]);
  clock.jump(60_000);
  expect(speak("b", "c", "d", "d")).toEqual(["b is newest", "c is newest", "d is newest", "d is newest"]);
  expect(told).toEqual([]);
});

test("two that go on speaking in turn are told of, once a minute", () => {
  const { clock, told, duplicates, speak } = watch();
  speak("a", "b");
  clock.jump(11_000);
  expect(speak("a", "b", "a")).toEqual(["a is older", "b is newest", "a is older"]);
  expect(told).toEqual([expect.stringMatching(/two processes run as one node.*stop the one/)]);
  expect(duplicates.members).toEqual([2n]);
  clock.jump(61_000);
  speak("b", "a");
  expect(told).toHaveLength(2);
  // The later one has ended.
  clock.jump(61_000);
  speak("a", "a");
  expect(told).toHaveLength(2);
  clock.jump(31_000);
  expect(duplicates.members).toEqual([]);
});

test("two that go on speaking in turn are reported all the time, and not only when that is logged", () => {
  const { clock, told, duplicates, speak } = watch();
  speak("a", "b");
  for (let times = 0; times < 5; times += 1) {
    clock.jump(11_000);
    speak("a", "b");
    expect(duplicates.members).toEqual([2n]);
  }
  expect(told).toHaveLength(1);
});

test("who is no member is not remembered", () => {
  const { duplicates } = watch();
  const older = ["a", "b", "a"].filter((each) => !duplicates.isNewest(9n, each));
  expect(older, "taken for an older process").toEqual([]);
});

test("each node that runs twice is told of, whatever was said of others", () => {
  const { clock, told, duplicates } = watch();
  const speak = (...ids: bigint[]) => {
    for (const id of ids) for (const each of ["a", "b", "a"]) duplicates.isNewest(id, `${each}${id}`);
  };
  speak(3n, 2n);
  expect([told, duplicates.members]).toEqual([[], []]);
  clock.jump(11_000);
  for (const id of [3n, 2n]) {
    duplicates.isNewest(id, `b${id}`);
    duplicates.isNewest(id, `a${id}`);
  }
  expect([told.length, duplicates.members]).toEqual([2, [2n, 3n]]);
});
