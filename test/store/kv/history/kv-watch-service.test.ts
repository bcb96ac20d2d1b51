// Watches in KvService: defaults, response sizes, and ending on a node that receives no more changes.

import { expect, onTestFinished, test, vi } from "vitest";
import type { WatchEvent, WatchRequest } from "../../../../src/gen/raftnode/kv_pb.js";
import { encodeSet } from "../../../../src/store/kv/commands/kv-command.js";
import { outcomeOf } from "../../../support/calls.js";
import { firstOf } from "../../../support/iteration.js";
import { ALL, bytes, startService } from "../memory-service.js";

/** Starts a watch and consumes its first response. */
async function startWatch(
  request: Partial<Pick<WatchRequest, "progressIntervalMs" | "previousValues">> = {},
) {
  const service = startService();
  const timers = vi.spyOn(service.clock, "after");
  const leaving = new AbortController();
  onTestFinished(() => leaving.abort());
  const responses = service.client.watch({ range: ALL, ...request }, { signal: leaving.signal });
  const watch = responses[Symbol.asyncIterator]();
  await watch.next();
  /** Runs `happen` while the watch waits, and returns the outcome of the next response. */
  const nextAfter = async (happen: () => unknown) => {
    const next = outcomeOf(watch.next());
    await expect.poll(() => service.state.history.listeners, { interval: 1 }).toBe(1);
    await happen();
    return next;
  };
  return { ...service, watch, timers, nextAfter };
}

test.each([
  [0, 10_000],
  [300, 300],
])(
  "a watch with progressIntervalMs %i is notified of progress after %i ms",
  async (progressIntervalMs, afterMs) => {
    const { clock, timers, nextAfter } = await startWatch({ progressIntervalMs });
    const outcome = await nextAfter(() => {
      expect(timers.mock.calls.map(([delayMs]) => delayMs)).toEqual([afterMs]);
      return clock.advance(afterMs);
    });
    expect(outcome).toBe("ok");
  },
);

test("a watch on a node without a leader ends at the second progress interval", async () => {
  const { clock, node, nextAfter } = await startWatch({ progressIntervalMs: 100 });
  node.leaderId = undefined;
  expect(await nextAfter(() => clock.advance(100))).toBe("ok");
  expect(await nextAfter(() => clock.advance(100))).toBe("noLeader");
});

test("a watch ends at once when its node is removed", async () => {
  const { node, events, nextAfter } = await startWatch();
  const outcome = await nextAfter(() => {
    node.isMember = false;
    events.emit("membership", { removed: true });
  });
  expect(outcome).toBe("notMember");
});

test.each([true, false])("a watch includes previous values only on request: %s", async (previousValues) => {
  const { watch, state, apply } = await startWatch({ previousValues });
  for (const length of [1, 2]) apply(encodeSet("k", bytes(length)));
  state.history.wake();
  const events: readonly WatchEvent[] = (await watch.next()).value?.events ?? [];
  expect(events.map(({ previous }) => previous?.version)).toEqual([
    undefined,
    previousValues ? 1n : undefined,
  ]);
});

test("changes too large for one response are split into several", async () => {
  const { watch, state, apply } = await startWatch();
  apply(encodeSet("a", bytes(900_000)));
  apply(encodeSet("b", bytes(3_500_000)));
  state.history.wake();
  expect((await watch.next()).value?.revision).toBe(1n);
  expect((await watch.next()).value?.revision).toBe(2n);
});

test("a watch from the next or an earlier revision starts without asking the leader", async () => {
  const { client, apply, nodeCalls } = startService();
  apply(encodeSet("a", bytes(1)));
  for (const fromRevision of [0n, 1n, 2n]) await firstOf(client.watch({ range: ALL, fromRevision }));
  expect(nodeCalls).toEqual([]);
  expect(await outcomeOf(firstOf(client.watch({ range: ALL, fromRevision: 3n })))).toBe("compacted");
  expect(nodeCalls).toHaveLength(1);
});
