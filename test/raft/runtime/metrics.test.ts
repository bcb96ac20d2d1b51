// Tests a node's counters and histograms, with real nodes on in-memory ports.

import { expect, test } from "vitest";
import { Group, TICK_MS } from "../../support/node-harness.js";
import { bytesOf } from "../../support/node-machine.js";
import { holdMachine } from "./support.js";

test("write and read durations include the wait for the state machine", async () => {
  const group = await Group.led([1n]);
  const { node, machine } = group.at(1n);
  const before = node.metrics;
  const open = holdMachine({ machine });
  const written = node.propose(bytesOf("x"));
  await group.clock.advance(TICK_MS);
  const read = node.readIndex();
  await group.clock.advance(2 * TICK_MS);
  open();
  await group.settled(Promise.all([written, read]));
  const { counters, proposalDuration, readDuration, applyDuration } = node.metrics;
  expect(proposalDuration).toMatchObject({ count: 1, sumMs: 3 * TICK_MS });
  expect(readDuration).toMatchObject({ count: 1, sumMs: 2 * TICK_MS });
  expect(applyDuration).toMatchObject({ count: before.applyDuration.count + 1, sumMs: 3 * TICK_MS });
  expect(counters).toMatchObject({
    entriesApplied: before.counters.entriesApplied + 1,
    ticks: before.counters.ticks + 3,
    proposalsApplied: 1,
    readsServed: 1,
  });
  expect(readDuration.counts).toHaveLength(readDuration.boundsMs.length + 1);
  await group.stop();
});

test("a healthy group drops no messages, and a read without a round counts as served", async () => {
  const group = await Group.led([1n, 2n, 3n]);
  const { id, node } = await group.elect();
  await group.clock.advance(TICK_MS);
  const before = node.metrics.counters;
  await group.propose(id, "x");
  await group.settled(node.readIndex());
  await node.readIndex({ maxStalenessMs: 1_000 });
  expect(node.metrics.counters).toMatchObject({
    messagesDropped: before.messagesDropped,
    leaderChanges: 1,
    readRounds: 1,
    readsServed: 2,
    readsWithoutRound: 1,
  });
  await group.stop();
});
