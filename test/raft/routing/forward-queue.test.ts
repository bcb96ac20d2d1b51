// Commands beyond those in flight to the leader wait on the caller's node, where their outcome is certain.

import { expect, test } from "vitest";
import { ForwardQueue } from "../../../src/raft/routing/forward-queue.js";
import { LocalRequest, type StateCallOptions } from "../../../src/raft/routing/local-client.js";
import { DEFAULT_CALL_BUDGET } from "../../../src/raft/routing/request.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";

/** Returns a queue in which no more calls can be in flight. Those have a deadline of 1 s, and `respond` ends one of them. */
function fullQueue() {
  const clock = new ManualClock();
  const counts = { refused: 0 };
  const queue = new ForwardQueue(clock);
  const sender = { countRefusal: () => void counts.refused++, requireRunning() {} };
  const run = <T>(options: StateCallOptions, send: () => Promise<T>): Promise<T> =>
    queue.run(new LocalRequest(clock, DEFAULT_CALL_BUDGET, options), sender, send);
  const responses: (() => void)[] = [];
  const filling = new AbortController();
  for (let sent = 0; sent === responses.length; sent += 1) {
    const send = () => new Promise<void>((resolve) => responses.push(resolve));
    run({ deadlineMs: 1_000, signal: filling.signal }, send).catch(() => {});
  }
  filling.abort();
  const sent: string[] = [];
  const call = (name: string, options: StateCallOptions = {}): Promise<unknown> =>
    run(options, async () => void sent.push(name)).catch((error: unknown) => error);
  const respond = async (): Promise<void> => {
    responses.pop()?.();
    await clock.settle();
  };
  return { clock, counts, sent, call, respond };
}

test("waiting calls are sent in order, and leave no timer behind", async () => {
  const { clock, sent, call, respond } = fullQueue();
  for (const name of ["a", "b", "c"]) void call(name);
  await clock.settle();
  expect(sent).toEqual([]);
  await respond();
  expect(sent).toEqual(["a", "b", "c"]);
  expect(clock.timerCount).toBe(0);
});

test("a call that times out or is cancelled while it waits is never sent", async () => {
  const { clock, counts, sent, call, respond } = fullQueue();
  const controller = new AbortController();
  const failures = [call("late", { deadlineMs: 100 }), call("cancelled", { signal: controller.signal })];
  controller.abort();
  await clock.advance(200);
  expect(await Promise.all(failures)).toMatchObject([
    { code: "deadlineExceeded", outcome: "notApplied" },
    { code: "aborted", outcome: "notApplied" },
  ]);
  await respond();
  expect(sent).toEqual([]);
  expect(counts.refused).toBe(1);
});

test.each([
  { respondsAfterMs: 990, expected: ["hurried", "patient"], refused: 0 },
  { respondsAfterMs: 1_010, expected: ["patient"], refused: 1 },
])(
  "a call with little time left is refused only after another has missed its deadline: %o",
  async ({ respondsAfterMs, expected, refused }) => {
    const { clock, counts, sent, call, respond } = fullQueue();
    void call("hurried", { deadlineMs: 1_050 });
    void call("patient");
    await clock.advance(respondsAfterMs);
    await respond();
    expect(sent).toEqual(expected);
    expect(counts.refused).toBe(refused);
  },
);
