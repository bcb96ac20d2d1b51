// Tests how long a forwarded call waits for a leader that has been replaced.

import { expect, test } from "vitest";
import type { NodeEvents } from "../../../src/node/events.js";
import { FormerLeaderTimeout } from "../../../src/services/leader/former-leader-timeout.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";

/** Starts a repeatable and a non-repeatable call to each of h2 and h3. None gets a response. */
function setUp() {
  const clock = new ManualClock();
  const listeners = new Set<(event: NodeEvents["leader"]) => void>();
  const node = {
    leaderAddress: undefined as string | undefined,
    on: (_event: "leader", listener: (event: NodeEvents["leader"]) => void) => {
      listeners.add(listener);
      return () => listeners.delete(listener);
    },
  };
  const lead = (leaderId: bigint | undefined) => {
    node.leaderAddress = leaderId === undefined ? undefined : `h${leaderId}`;
    for (const listener of listeners) listener({ leaderId, term: 1n });
  };
  const timeout = new FormerLeaderTimeout(node, clock);
  const waiting = new Set<string>();
  for (const address of ["h2", "h3"]) {
    for (const isRepeatable of [false, true]) {
      const name = `${address}${isRepeatable ? ", repeatable" : ""}`;
      waiting.add(name);
      timeout.apply(new Promise(() => {}), address, isRepeatable).catch(() => waiting.delete(name));
    }
  }
  return { clock, listeners, lead, waiting: () => [...waiting] };
}

test("a call waits half a second after a new leader is known, and less if it is repeatable", async () => {
  const { clock, listeners, lead, waiting } = setUp();
  const all = ["h2", "h2, repeatable", "h3", "h3, repeatable"];
  lead(undefined);
  await clock.advance(60_000);
  expect(waiting()).toEqual(all);
  lead(3n);
  await clock.advance(99);
  expect(waiting()).toEqual(all);
  await clock.advance(1);
  expect(waiting()).toEqual(["h2", "h3", "h3, repeatable"]);
  // Another leader change does not restart the timers that are running.
  lead(4n);
  await clock.advance(100);
  expect(waiting()).toEqual(["h2", "h3"]);
  await clock.advance(299);
  expect(waiting()).toEqual(["h2", "h3"]);
  await clock.advance(1);
  expect(waiting()).toEqual(["h3"]);
  await clock.advance(100);
  expect([waiting(), clock.timerCount, listeners.size]).toEqual([[], 0, 0]);
});
