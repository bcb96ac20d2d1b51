// A leader whose `apply` is slow transfers its leadership only if writes fail because of that. Uses real nodes on in-memory ports.

import assert from "node:assert";
import { expect, test } from "vitest";
import type { CallOptions } from "../../../../src/raft/runtime/calls/calls.js";
import { type Station, TICK_MS } from "../../../support/node-harness.js";
import { bytesOf } from "../../../support/node-machine.js";
import { settledGroup } from "../support.js";

const MINUTE_MS = 60_000;

/** @param applyMs the duration of each call of `apply` */
async function start(applyMs: (station: Station, firstLeader: Station) => number) {
  const { group, leader } = await settledGroup();
  const { clock } = group;
  const { term } = leader.node;
  for (const station of group.stations) {
    const { machine } = station;
    const apply = machine.apply.bind(machine);
    machine.apply = async (commands, index) => {
      const delayMs = commands.length === 0 ? 0 : applyMs(station, leader);
      if (delayMs > 0) await new Promise<void>((resolve) => clock.after(delayMs, resolve));
      return apply(commands, index);
    };
  }
  /** Sends ten writes a second to the current leader. Returns how many of them have failed by the end. */
  const writeFor = async (
    durationMs: number,
    options: (nth: number) => CallOptions = () => ({}),
  ): Promise<number> => {
    let failed = 0;
    for (let nth = 0; nth < durationMs / TICK_MS; nth += 1) {
      const write = group.leader()?.node.propose(bytesOf("x"), options(nth));
      write?.catch(() => {
        failed += 1;
      });
      await clock.advance(TICK_MS);
    }
    return failed;
  };
  const timeout = (afterMs: number): AbortSignal => {
    const controller = new AbortController();
    clock.after(afterMs, () => controller.abort());
    return controller.signal;
  };
  return { group, leader, writeFor, timeout, elections: () => Number(leader.node.term - term) };
}

test.each([
  { applyMs: 3_000, deadlineMs: 5_000 },
  { applyMs: 1_500, deadlineMs: 1_000 },
  { applyMs: 1_500, deadlineMs: MINUTE_MS, cancelMs: 1_000 },
])(
  "a leader that alone is too slow for its callers hands over: %o",
  async ({ applyMs, deadlineMs, cancelMs }) => {
    const { group, leader, writeFor, timeout, elections } = await start((station, first) =>
      station === first ? applyMs : 0,
    );
    const options = (): CallOptions => ({
      deadlineMs,
      signal: cancelMs === undefined ? undefined : timeout(cancelMs),
    });
    await group.clock.advance(MINUTE_MS);
    await writeFor(15_000, options);
    expect([leader.node.isLeader, elections()]).toEqual([false, 1]);
    expect(group.stations.filter(({ node }) => node.internals.wasSlowLeader)).toEqual([leader]);
    expect(await writeFor(10_000, options)).toBe(0);
  },
);

test.each<[string, number, (nth: number) => CallOptions]>([
  ["all writes succeed", 1_500, () => ({})],
  ["its callers allow for the lag", 3_000, () => ({ deadlineMs: MINUTE_MS })],
  ["only a few callers are impatient", 1_500, (nth) => (nth % 20 === 19 ? { deadlineMs: 1_000 } : {})],
])("a leader that is busier than its followers stays if %s", async (_, applyMs, options) => {
  const { group, writeFor, elections } = await start(({ node }) => (node.isLeader ? applyMs : 0));
  await group.clock.advance(MINUTE_MS);
  await writeFor(30_000, options);
  expect(elections()).toBe(0);
});

test("a leader stays if every node is as slow", async () => {
  const { group, writeFor, elections } = await start(() => 3_000);
  await group.clock.advance(MINUTE_MS);
  expect(await writeFor(30_000)).toBeGreaterThan(0);
  expect(elections()).toBe(0);
});

test.each<[string, number, number, (nth: number) => CallOptions]>([
  ["every leader is too slow", 3_000, 13, () => ({})],
  ["no leader can meet a caller's deadline", 700, 3, (nth) => (nth % 6 === 0 ? { deadlineMs: 50 } : {})],
])("leadership moves only once if %s", async (_, applyMs, minutes, options) => {
  const { writeFor, elections } = await start(({ node }) => (node.isLeader ? applyMs : 0));
  await writeFor(minutes * MINUTE_MS, options);
  expect(elections()).toBe(1);
});

test("a successor hands over if it becomes slow later, and again if it gets the leadership back", async () => {
  let slow: Station | undefined;
  const { group, leader, writeFor } = await start((station) => (station === slow ? 3_000 : 0));
  const successor = group.stations.find((station) => station !== leader);
  assert(successor !== undefined);
  for (const _ of Array(2)) {
    const transfer = group.leader()?.node.transferLeadership(successor.node.id);
    await group.clock.advance(slow === undefined ? MINUTE_MS : 1_000);
    await transfer;
    expect(successor.node.isLeader).toBe(true);
    slow = successor;
    await writeFor(1.5 * MINUTE_MS);
    expect(successor.node.isLeader).toBe(false);
    await group.clock.advance(10_000);
  }
});
