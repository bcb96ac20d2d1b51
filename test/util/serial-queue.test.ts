// Tests the order and the isolation of serialized tasks.

import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, test } from "vitest";
import { SerialQueue } from "../../src/util/serial-queue.js";

test("runs tasks one at a time after add has returned, also once it has been idle", async () => {
  const queue = new SerialQueue();
  for (let round = 0; round < 2; round += 1) {
    const steps: string[] = [];
    for (const name of ["a", "b"]) {
      void queue.add(async () => {
        steps.push(`start ${name}`);
        await nextTurn();
        steps.push(`end ${name}`);
      });
    }
    expect(steps).toEqual([]);
    await queue.settled();
    expect(steps).toEqual(["start a", "end a", "start b", "end b"]);
    await nextTurn();
  }
});

test("reports a failure only to the caller of that task", async () => {
  const queue = new SerialQueue();
  const failed = queue.add(() => Promise.reject(new Error("no space")));
  const later = Promise.all([queue.settled(), queue.add(async () => 7)]);
  await expect(failed).rejects.toThrow("no space");
  expect(await later).toEqual([undefined, 7]);
});
