// The example of a byte-based state machine, run on real disks.

import { expect, onTestFinished, test } from "vitest";
import { startCounter } from "../../examples/counter.js";
import { addressesFor } from "../support/nodes.js";
import { temporaryFolder } from "../support/temporary-folder.js";

const deadlineMs = 20_000;

test("the counter accepts writes on any node and survives a restart", async () => {
  const folder = temporaryFolder();
  const members = new Map((await addressesFor(3)).map(({ id, address }) => [Number(id), address]));
  const start = async (id: number) => {
    const counter = await startCounter(id, `${folder}/${id}`, members);
    onTestFinished(() => counter.close());
    return counter;
  };
  const counters = await Promise.all([1, 2, 3].map(start));
  let total = 0;
  for (const [at, counter] of counters.entries()) {
    total += at + 1;
    expect((await counter.write(String(at + 1), { deadlineMs })).result.toString()).toBe(String(total));
  }
  expect((await counters[0]?.write("many", { deadlineMs }))?.result.toString()).toBe("not a whole number");
  for (const counter of counters) {
    expect(await counter.read(({ state }) => state.total, { deadlineMs })).toBe(6);
  }
  await Promise.all(counters.map((counter) => counter.close()));

  const again = await Promise.all([1, 2, 3].map(start));
  expect(await again[2]?.read(({ state }) => state.total, { deadlineMs })).toBe(6);
});
