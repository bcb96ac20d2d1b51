// A group under load whose disks flush at different speeds. Uses real nodes on in-memory ports.

import { expect, test } from "vitest";
import type { Cancel } from "../../../../src/util/clock.js";
import { ELECTION_MS, Group, type Station } from "../../../support/node-harness.js";
import { bytesOf } from "../../../support/node-machine.js";

const STEP_MS = 20;
const HANGS = Number.POSITIVE_INFINITY;

/** As in the real log, one flush is in flight at a time, and the next one takes all writes that came meanwhile. */
function slowDown({ clock }: Group, { log }: Station, flushMs: number): Cancel {
  if (flushMs === 0) return () => {};
  log.held = true;
  let flush: { readonly endMs: number; readonly writes: number } | undefined;
  const stop = clock.every(STEP_MS, () => {
    if (flush !== undefined && clock.nowMs() < flush.endMs) return;
    log.release(flush?.writes ?? 0);
    const writes = log.waiting.length;
    flush = writes === 0 ? undefined : { endMs: clock.nowMs() + flushMs, writes };
  });
  return () => {
    stop();
    log.held = false;
    log.release();
  };
}

/** Writes and reads on the current leader. Returns the longest time in which no write was acknowledged. */
async function runLoad(group: Group, durationMs: number): Promise<number> {
  const { clock } = group;
  let acknowledgedMs = clock.nowMs();
  let pauseMs = 0;
  const acknowledged = (): void => {
    acknowledgedMs = clock.nowMs();
  };
  for (let elapsedMs = 0; elapsedMs < durationMs; elapsedMs += STEP_MS) {
    const node = group.leader()?.node;
    node?.propose(bytesOf("x"), { deadlineMs: 60_000 }).then(acknowledged, () => {});
    node?.readIndex().catch(() => {});
    await clock.advance(STEP_MS);
    pauseMs = Math.max(pauseMs, clock.nowMs() - acknowledgedMs);
  }
  return pauseMs;
}

/** @param flushMs the flush time of each node, beginning with the leader */
async function start(flushMs: readonly number[]) {
  const ids = flushMs.map((_, at) => BigInt(at + 1));
  const group = await Group.led(ids, { limits: { maxReadysInFlight: 16 } });
  const leader = await group.elect();
  const stations = [leader, ...group.stations.filter((station) => station !== leader)];
  const repairs = stations.map((station, at) => slowDown(group, station, flushMs[at] ?? 0));
  const repair = (): void => {
    for (const cancel of repairs) cancel();
  };
  return { group, leader, stations, term: leader.node.term, repair };
}

test.each([
  { flushMs: [HANGS, 0, 0], elections: 1n },
  { flushMs: [2_000, 0, 0], elections: 1n },
  { flushMs: [2_000, 40, 60], elections: 1n },
  { flushMs: [HANGS, 2_000, 0, 0, 0], elections: 1n },
  { flushMs: [0, HANGS, 0], elections: 0n },
  { flushMs: [0, 0, 2_000], elections: 0n },
])(
  "writes continue within an election timeout with flushes of $flushMs ms",
  async ({ flushMs, elections }) => {
    const { group, stations, term, repair } = await start(flushMs);
    expect(await runLoad(group, 5_000)).toBeLessThan(ELECTION_MS);
    const next = group.leader();
    // Nodes with a bad disk know the leader too, so they can forward their clients' writes.
    for (const { node } of stations) expect([node.leaderId, node.term]).toEqual([next?.id, term + elections]);
    const reported = stations.map(({ node }) => node.status().slowWriteMs !== undefined);
    expect(reported).toEqual(flushMs.map((ms) => ms >= 2_000));
    repair();
    await group.stop();
  },
);

test.each([
  { flushMs: [600, 600, 600] },
  { flushMs: [2_000, 2_000, 2_000] },
  { flushMs: [2_000, 900, 1_300] },
  { flushMs: [6_000, 6_000, 6_000] },
  { flushMs: [2_000, 2_000, 0] },
])("the leader stays if no majority is fast, with flushes of $flushMs ms", async ({ flushMs }) => {
  const { group, leader, term, repair } = await start(flushMs);
  const slowestMs = Math.max(...flushMs);
  expect(await runLoad(group, 13_000)).toBeLessThan(2 * slowestMs);
  expect([leader.node.isLeader, leader.node.term]).toEqual([true, term]);
  repair();
  await group.stop();
});

test("a node declines leadership while its disk lags, and accepts it after a fast write", async () => {
  const { group, leader, stations, repair } = await start([0, 700, 0]);
  const accepts = (): boolean[] => stations.slice(1).map(({ id }) => leader.node.internals.hasFreeSpace(id));
  await group.propose(leader.id, "slow");
  await group.clock.advance(3 * ELECTION_MS);
  expect(accepts()).toEqual([false, true]);
  repair();
  await group.propose(leader.id, "fast");
  await group.clock.advance(ELECTION_MS);
  expect(accepts()).toEqual([true, true]);
  await group.stop();
});

test("a pause of the leader's process is not taken for a slow disk", async () => {
  const { group, leader, term, repair } = await start([HANGS, 0, 0]);
  const written = leader.node.propose(bytesOf("x"));
  await group.clock.settle();
  await group.clock.stall(800);
  repair();
  await group.settled(written);
  expect([leader.node.isLeader, leader.node.term]).toEqual([true, term]);
  await group.stop();
});
