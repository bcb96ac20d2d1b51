// Tests the reads that one confirmation releases together.

import { expect, test } from "vitest";
import { LeaderRouter } from "../../../src/raft/routing/leader-router.js";
import { LocalRequest } from "../../../src/raft/routing/local-client.js";
import type { CallOptions } from "../../../src/raft/runtime/calls/calls.js";
import { FakeNode } from "../../server/services/fakes.js";
import { BusyClock } from "../../support/busy-clock.js";

function replicaOn(clock: BusyClock) {
  const node = new FakeNode();
  const router = new LeaderRouter({ node, clock });
  const read = (reader: () => unknown, options: CallOptions = {}): Promise<unknown> =>
    router.read(new LocalRequest(clock, router.limits, options), Number.POSITIVE_INFINITY, reader);
  return { node, router, read };
}

test("the reads of all groups take turns", async () => {
  const clock = new BusyClock();
  const groups = Array.from({ length: 30 }, () => replicaOn(clock));
  const readAll = () =>
    Promise.all(groups.flatMap(({ read }) => [1, 2, 3].map((ms) => read(() => clock.jump(ms)))));
  expect(await clock.longestTurnOf(readAll)).toBeLessThanOrEqual(15);
});

type Scene = ReturnType<typeof replicaOn> & { clock: BusyClock; call: AbortController };

test.each<[string, (scene: Scene) => unknown, string]>([
  ["its caller cancels it", ({ call }) => call.abort(), "aborted"],
  ["its deadline passes", ({ clock }) => clock.stall(5_000), "deadlineExceeded"],
  ["the node stops", ({ router }) => router.retrier.drain(0), "nodeStopped"],
  ["the replica is quarantined", ({ node }) => Object.assign(node, { isQuarantined: true }), "readDropped"],
])("a read that waits for its turn never runs if %s", async (_, interrupt, code) => {
  const [clock, call] = [new BusyClock(), new AbortController()];
  const replica = replicaOn(clock);
  const earlier = Promise.allSettled(Array.from({ length: 20 }, () => replica.read(() => clock.jump(10))));
  let runs = 0;
  const failure = replica.read(() => ++runs, { signal: call.signal }).catch((error: unknown) => error);
  await interrupt({ ...replica, clock, call });
  expect(await failure).toMatchObject({ code, outcome: "notApplied" });
  await earlier;
  await replicaOn(clock).read(() => {});
  expect({ runs, timers: clock.timerCount }).toEqual({ runs: 0, timers: 0 });
});
