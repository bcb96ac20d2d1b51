// Tests the errors of requests that run out of time.

import { expect, test } from "vitest";
import { RaftNodeError } from "../../src/node/errors.js";
import { LocalRequest } from "../../src/routing/local-client.js";
import { DEFAULT_CALL_BUDGET } from "../../src/routing/request.js";
import { Retrier } from "../../src/routing/retrier.js";
import { ManualClock } from "../../src/testing/manual-clock.js";
import { FakeNode } from "../services/fakes.js";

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
