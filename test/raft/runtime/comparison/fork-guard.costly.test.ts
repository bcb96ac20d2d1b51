// A group is restored from copies that were taken at different moments, and the two older ones accept writes before the third starts.

import { describe, expect, test } from "vitest";
import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { newMessage } from "../../../../src/raft/core/messages.js";
import type { Divergence } from "../../../../src/raft/runtime/status/status.js";
import {
  ELECTION_MS,
  errorOf,
  Group,
  type Station,
  type TestOptions,
} from "../../../support/node-harness.js";

const IDS = [1n, 2n, 3n];
const COMPARED: TestOptions = {
  contents: ({ commands }) => ({ records: commands.map((text, at) => [String(at), text]) }),
};

async function write(group: Group, prefix: string, count: number): Promise<void> {
  const { id } = await group.elect();
  for (let n = 0; n < count; n += 1) await group.propose(id, prefix + n);
  await group.clock.advance(ELECTION_MS);
}

/** Returns the group of the two older copies, and the newer copy of node 3, which has not started yet. */
async function restoreOlder(
  options: TestOptions,
  laterWrites = 2,
): Promise<{ group: Group; newer: Station }> {
  const group = await Group.led(IDS, options);
  await write(group, "shared", 2);
  const older = [group.at(1n), group.at(2n)].map((station) => ({
    ...station,
    log: station.log.afterCrash(),
    machine: station.machine.afterCrash(),
  }));
  await write(group, "lost", 5);
  for (const { id } of older) group.crash(id);
  const newer = group.crash(3n);
  for (const copy of older) await group.restart(copy);
  await write(group, "new", laterWrites);
  return { group, newer };
}

async function readFailure(group: Group): Promise<string> {
  const read = group.node(3n).readIndex();
  await group.settled(read);
  return (await errorOf(read)).code;
}

describe.each<[string, TestOptions]>([
  ["compares states", COMPARED],
  ["only reports other differences", { ...COMPARED, comparison: { mode: "report" } }],
  ["cannot compare states", {}],
])("a follower that %s", (_, options) => {
  test.each([2, 5, 20])(
    "serves no reads if it has committed other entries than its leader, which has %i new ones",
    async (count) => {
      const { group, newer } = await restoreOlder(options, count);
      const { node, warnings } = await group.restart(newer);
      await group.clock.advance(10 * ELECTION_MS);

      expect(await readFailure(group)).toBe("readDropped");
      expect(node.status()).toMatchObject({
        state: "running",
        impairment: { kind: "diverged" },
        agreement: { divergedIndex: 5n, quarantined: true, forked: true },
      });
      expect(warnings.filter((text) => text.includes("member replace 3"))).toHaveLength(1);
      expect((await errorOf(node.rebuildState({ force: true }))).message).toContain("member replace 3");
      // Otherwise the leader would count on entries that this follower does not have.
      expect(group.leader()?.node.status().progress).toContainEqual(
        expect.objectContaining({ id: 3n, matched: 0n }),
      );
    },
  );

  test("stays quarantined across a restart, until the leader's snapshot replaces its history", async () => {
    const { group, newer } = await restoreOlder(options, 20);
    const divergenceStore = {
      initial: undefined as Divergence | undefined,
      save: (divergence: Divergence | undefined): void => {
        divergenceStore.initial = divergence;
      },
    };
    await group.restart(newer, { divergenceStore });
    await group.clock.advance(2 * ELECTION_MS);
    const { node, machine } = await group.restart(group.crash(3n), { divergenceStore });
    expect(node.isQuarantined).toBe(true);

    const leader = await group.elect();
    await group.settled(leader.node.takeSnapshot());
    await group.settled(leader.node.compact());
    await group.clock.advance(5 * ELECTION_MS);
    expect(machine.commands).toEqual(leader.machine.commands);
    expect([node.isQuarantined, divergenceStore.initial]).toEqual([false, undefined]);
  });

  test("serves again once its true leader continues its log, after a false report under that leader's id", async () => {
    const group = await Group.led(IDS, options);
    await write(group, "shared", 2);
    const { id: from, node: leader } = await group.elect();
    const { id, node } = group.at(from === 3n ? 2n : 3n);
    const fields = {
      from,
      term: leader.term,
      index: node.commit,
      logTerm: leader.term - 1n,
      commit: node.commit,
    };
    group.network.inboxOf(id).step([newMessage(MessageType.MsgAppend, id, fields)]);
    await group.clock.settle();
    expect(node.isQuarantined).toBe(true);

    await write(group, "more", 1);
    await group.clock.advance(10 * ELECTION_MS);
    expect(node.status()).toMatchObject({ state: "running", impairment: undefined });
    await group.stop();
  });
});

test("a read that is confirmed before the leader's first append arrives is not served from the other history", async () => {
  const { group, newer } = await restoreOlder(COMPARED);
  group.network.filter = ({ msgType, to }) => msgType !== MessageType.MsgAppend || to !== 3n;
  await group.restart(newer);
  await group.elect();
  expect(await readFailure(group)).toBe("noLeader");
});

test.each([
  { sender: "a node that is not a member", from: 9n, termsAgo: 0n, uncommitted: 0n },
  { sender: "a deposed leader", from: 2n, termsAgo: 1n, uncommitted: 0n },
  { sender: "a leader that has not committed them", from: 2n, termsAgo: 0n, uncommitted: 1n },
])("other entries from $sender do not quarantine a follower", async ({ from, termsAgo, uncommitted }) => {
  const group = await Group.led(IDS, COMPARED);
  await write(group, "shared", 2);
  const node = group.node(3n);
  const commit = node.commit - uncommitted;
  const fields = { from, term: node.term - termsAgo, index: node.commit, logTerm: node.term - 1n, commit };
  const sent: MessageType[] = [];
  group.network.filter = ({ msgType }) => {
    sent.push(msgType);
    return true;
  };
  group.network.inboxOf(3n).step([newMessage(MessageType.MsgAppend, 3n, fields)]);
  await group.clock.settle();
  expect([node.status().state, node.isQuarantined]).toEqual(["running", false]);
  // Only a leader of an earlier term gets a response, which tells it the current term.
  expect(sent.includes(MessageType.MsgAppendResponse)).toBe(termsAgo > 0n);
  await group.stop();
});
