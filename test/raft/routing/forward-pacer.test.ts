// How a burst of calls that each open a stream is spread over the turns of the event loop.

import { expect, test } from "vitest";
import { ForwardPacer } from "../../../src/raft/routing/forward-pacer.js";
import { LocalRequest } from "../../../src/raft/routing/local-client.js";
import { DEFAULT_CALL_BUDGET } from "../../../src/raft/routing/request.js";
import type { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import type { Clock } from "../../../src/util/clock.js";
import { systemClock } from "../../../src/util/system-clock.js";

/** Sends a burst, of which each call takes a millisecond of the thread. Returns the outcomes, and the most calls of one turn. */
async function burst(count: number, deadlineMs: number, respond: (sent: number) => Promise<unknown>) {
  let nowMs = 0;
  const clock: Clock = { ...systemClock, nowMs: () => nowMs };
  const pacer = new ForwardPacer(clock);
  let inTurn = 0;
  let longestTurn = 0;
  const send = (): Promise<unknown> => {
    if (inTurn === 0) setImmediate(() => (inTurn = 0));
    inTurn += 1;
    longestTurn = Math.max(longestTurn, inTurn);
    nowMs += 1;
    return respond(nowMs);
  };
  const requests = Array.from(
    { length: count },
    () => new LocalRequest(clock, DEFAULT_CALL_BUDGET, { deadlineMs }),
  );
  const outcomes = await Promise.all(
    requests.map((request) =>
      pacer.run(request, send).then(
        () => "sent",
        ({ code }: RaftNodeError) => code,
      ),
    ),
  );
  return { outcomes, longestTurn };
}

test("a burst takes short turns, and none of its calls waits for the response to another", async () => {
  const { promise: allSent, resolve } = Promise.withResolvers<void>();
  const { outcomes, longestTurn } = await burst(2_000, 5_000, (sent) => {
    if (sent === 2_000) resolve();
    return allSent;
  });
  expect(new Set(outcomes)).toEqual(new Set(["sent"]));
  expect(longestTurn).toBeLessThanOrEqual(30);
});

test("once a call has ended too late, those that have no time left are refused unsent", async () => {
  const { outcomes } = await burst(1_000, 500, async () => {});
  expect(outcomes.slice(0, 500)).not.toContain("inboxFull");
  expect(outcomes.slice(510)).not.toContain("sent");
});

test("responses that arrive in separate callbacks of one turn are passed on in a single one", async () => {
  const pacer = new ForwardPacer({ ...systemClock, nowMs: () => 0 });
  const events: string[] = [];
  const calls = [1, 2, 3].map(async (call) => {
    const request = new LocalRequest(systemClock, DEFAULT_CALL_BUDGET, {});
    await pacer.run(request, () => new Promise((resolve) => setImmediate(resolve)));
    events.push(`response ${call}`);
    // A connection writes in the next tick.
    process.nextTick(() => events.push("write"));
  });
  await Promise.all(calls);
  expect(events.slice(0, 3)).toEqual(["response 1", "response 2", "response 3"]);
});
