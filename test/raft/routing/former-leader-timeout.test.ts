// Tests how long a forwarded call waits for a leader that has been replaced.

import { expect, test } from "vitest";
import { FormerLeaderTimeout } from "../../../src/raft/routing/leader-router.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { FakeNode } from "../../server/services/fakes.js";

/** Starts a repeatable and a non-repeatable call to each of h2 and h3. None gets a response. */
function setUp() {
  const clock = new ManualClock();
  const node = new FakeNode();
  const timeout = new FormerLeaderTimeout(node, clock);
  const waiting = new Set<string>();
  for (const address of ["h2", "h3"]) {
    for (const isRepeatable of [false, true]) {
      const name = `${address}${isRepeatable ? ", repeatable" : ""}`;
      waiting.add(name);
      timeout.apply(new Promise(() => {}), `${address}:1`, isRepeatable).catch(() => waiting.delete(name));
    }
  }
  return { clock, node, waiting: () => [...waiting] };
}

test("a call waits half a second after a new leader is known, and less if it is repeatable", async () => {
  const { clock, node, waiting } = setUp();
  const all = ["h2", "h2, repeatable", "h3", "h3, repeatable"];
  node.lead(undefined);
  await clock.advance(60_000);
  expect(waiting()).toEqual(all);
  node.lead(3n);
  await clock.advance(99);
  expect(waiting()).toEqual(all);
  await clock.advance(1);
  expect(waiting()).toEqual(["h2", "h3", "h3, repeatable"]);
  // Another leader change does not restart the timers that are running.
  node.lead(4n);
  await clock.advance(100);
  expect(waiting()).toEqual(["h2", "h3"]);
  await clock.advance(299);
  expect(waiting()).toEqual(["h2", "h3"]);
  await clock.advance(1);
  expect(waiting()).toEqual(["h3"]);
  await clock.advance(100);
  expect([waiting(), clock.timerCount, node.listeners.size]).toEqual([[], 0, 0]);
});
