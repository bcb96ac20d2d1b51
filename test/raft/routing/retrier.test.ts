// Tests the errors of requests that run out of time, find no room to wait, or are cancelled.

import { expect, test } from "vitest";
import { LeaderRouter } from "../../../src/raft/routing/leader-router.js";
import { LocalRequest } from "../../../src/raft/routing/local-client.js";
import { DEFAULT_CALL_BUDGET } from "../../../src/raft/routing/request.js";
import { Retrier } from "../../../src/raft/routing/retrier.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { overloaded } from "../../../src/raft/runtime/requests/request-errors.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { drainMicrotasks } from "../../../src/testing/time/microtasks.js";
import { FakeNode } from "../../server/services/fakes.js";

test("a request that waits for another says once that no leader accepted it", async () => {
  const clock = new ManualClock();
  const retrier = new Retrier({ node: new FakeNode(), clock, random: () => 0.5 });
  const run = (deadlineMs: number, attempt: () => Promise<void>): Promise<void> =>
    retrier.run(new LocalRequest(clock, DEFAULT_CALL_BUDGET, { deadlineMs }), attempt);
  const refuse = (): Promise<void> => Promise.reject(new RaftNodeError("noLeader", "no leader is known"));
  const failure = run(300, () => run(200, refuse)).catch((error: unknown) => error);
  await clock.advance(1_000);
  expect(await failure).toMatchObject({
    message: "no leader accepted the call within 300 ms: no leader is known",
  });
});

test.each([
  [200, "outcomeUnknown"],
  [298.5, "deadlineExceeded"],
  [300, "deadlineExceeded"],
])("a forwarded call that is lost after %d of 300 ms fails with %s", (elapsedMs, code) => {
  const clock = new ManualClock();
  const request = new LocalRequest(clock, DEFAULT_CALL_BUDGET, { deadlineMs: 300 });
  clock.jump(elapsedMs);
  expect(request.lost("h:1", undefined)).toMatchObject({ code, outcome: "unknown" });
});

test("only a limited number of calls wait for a leader, and their places become free again", async () => {
  const clock = new ManualClock();
  const retrier = new Retrier({ node: new FakeNode(), clock, maxWaiting: 2, random: () => 0.5 });
  for (const _ of ["first election", "second election"]) {
    let hasLeader = false;
    const attempt = () =>
      hasLeader ? "applied" : Promise.reject(new RaftNodeError("noLeader", "no leader is known"));
    const calls = Promise.allSettled(
      [1, 2, 3].map(() => retrier.run(new LocalRequest(clock, DEFAULT_CALL_BUDGET, {}), attempt)),
    );
    await clock.advance(100);
    hasLeader = true;
    await clock.advance(1_000);
    expect(await calls).toMatchObject([
      { value: "applied" },
      { value: "applied" },
      { reason: { code: "inboxFull", outcome: "notApplied" } },
    ]);
  }
});

test("a forwarded write that is cancelled has the outcome unknown", async () => {
  const [clock, caller] = [new ManualClock(), new AbortController()];
  const node = new FakeNode().lead(2n);
  const request = new LocalRequest(clock, DEFAULT_CALL_BUDGET, { signal: caller.signal });
  const write = new LeaderRouter({ node, clock }).write(request, {
    mayForward: true,
    here: () => expect.unreachable("the node is a follower"),
    there: (address) =>
      new Promise((_, reject) => request.onCancel(() => reject(request.lost(address, undefined)))),
  });
  caller.abort();
  await expect(write).rejects.toMatchObject({ code: "aborted", outcome: "unknown" });
});

test("a refusal comes in a later turn, so that a caller that retries at once cannot block the event loop", async () => {
  const clock = new ManualClock();
  const retrier = new Retrier({ node: new FakeNode(), clock });
  const errors: unknown[] = [];
  retrier
    .run(new LocalRequest(clock, DEFAULT_CALL_BUDGET, {}), () => Promise.reject(overloaded("full")))
    .catch((error: unknown) => errors.push(error));
  await drainMicrotasks();
  expect(errors).toEqual([]);
  await clock.settle();
  expect(errors).toMatchObject([{ code: "inboxFull" }]);
});
