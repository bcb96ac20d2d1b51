// Resources are closed one at a time in reverse order, even if a step fails.

import { setImmediate } from "node:timers/promises";
import { expect, test } from "vitest";
import { Cleanup } from "../../src/util/cleanup.js";
import { RecordingLogger } from "../raft/transport/support/doubles.js";

test("runs each step once in reverse order, except those that were taken over", async () => {
  const logger = new RecordingLogger();
  const cleanup = new Cleanup();
  const closed: string[] = [];
  const step = (name: string) => async () => {
    await setImmediate();
    closed.push(name);
  };
  cleanup.add(step("first"));
  const takeOver = cleanup.add(step("taken over"));
  cleanup.add(async () => {
    await step("broken")();
    throw new Error("injected failure");
  });
  cleanup.add(step("last"));
  takeOver();
  await cleanup.run(logger);
  await cleanup.run(logger);
  expect(closed).toEqual(["last", "broken", "first"]);
  expect(logger.lines).toHaveLength(1);
});

test("a step added during the cleanup runs at once", async () => {
  const cleanup = new Cleanup();
  const closed: string[] = [];
  cleanup.add(async () => {
    cleanup.add(async () => void closed.push("late"));
    closed.push("early");
  });
  await cleanup.run(new RecordingLogger());
  expect(closed).toEqual(["late", "early"]);
});
