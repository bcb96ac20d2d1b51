// A follower whose `restore` blocks its process is silent, as if it had vanished. Uses real nodes on in-memory ports.

import { expect, test } from "vitest";
import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { bootstrapMembership, ELECTION_MS, Group, TICK_MS } from "../../../support/node-harness.js";
import { holdMachine } from "../support.js";

const IDS = [1n, 2n, 3n];
const AFTER_ENTRIES = 8;

/** Returns when a follower has begun to restore a snapshot, and has fallen silent. */
async function blockFollower({ acknowledges = true } = {}) {
  const group = await Group.of([], { compaction: { afterEntries: AFTER_ENTRIES, keepEntries: 4 } });
  const { clock, network } = group;
  const down = new Set<NodeId>();
  const connect = network.connect.bind(network);
  network.connect = (snapshots) => (inbox) => ({
    ...connect(snapshots)(inbox),
    isDown: (id) => down.has(id),
  });
  for (const id of IDS) await group.add(id, bootstrapMembership(IDS));
  const leader = await group.elect();
  const follower = group.at(leader.id === 1n ? 2n : 1n);
  const writeFor = async (durationMs: number, everyMs = TICK_MS): Promise<void> => {
    for (let elapsedMs = 0; elapsedMs < durationMs; elapsedMs += everyMs) {
      await group.propose(leader.id, "x");
      await clock.advance(everyMs);
    }
  };
  network.isolate(follower.id);
  await writeFor(2 * ELECTION_MS);
  const release = holdMachine(follower);
  const { lastIndex } = follower.node.status();
  const hasSnapshot = (): boolean => follower.node.status().lastIndex > lastIndex;
  network.heal();
  network.filter = ({ from, msgType }) =>
    acknowledges || from !== follower.id || msgType !== MessageType.MsgAppendResponse || !hasSnapshot();
  while (!hasSnapshot()) await clock.advance(TICK_MS);
  // The leader reviews what it retains while the follower seems to be up to date.
  if (acknowledges) await writeFor(ELECTION_MS);
  network.isolate(follower.id);
  const logLength = (): number => Number(leader.node.status().lastIndex - leader.node.status().firstIndex);
  return { group, follower, down, release, writeFor, logLength };
}

test.each([true, false])(
  "one snapshot suffices if a restore blocks for seconds (acknowledged: %s)",
  async (acknowledges) => {
    const { group, follower, release, writeFor } = await blockFollower({ acknowledges });
    await writeFor(6 * ELECTION_MS);
    release();
    group.network.heal();
    await group.clock.advance(3 * ELECTION_MS);
    expect(follower.machine.restoredAt).toHaveLength(1);
    expect(follower.machine.commands).toEqual(group.leader()?.machine.commands);
    await group.stop();
  },
);

test("the leader retains nothing for a follower that is known to be down", async () => {
  const { follower, down, writeFor, logLength } = await blockFollower();
  down.add(follower.id);
  await writeFor(3 * ELECTION_MS);
  expect(logLength()).toBeLessThanOrEqual(AFTER_ENTRIES);
});

test("the leader gives up on a follower that stays silent", async () => {
  const { writeFor, logLength } = await blockFollower();
  await writeFor(40_000, 1_000);
  expect(logLength()).toBeLessThanOrEqual(AFTER_ENTRIES);
});
