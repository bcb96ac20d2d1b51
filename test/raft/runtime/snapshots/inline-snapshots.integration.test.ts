// RaftNode refuses the log of a loop around RawNode, and leaves it intact.

import { expect, onTestFinished, test } from "vitest";
import { Counter } from "../../../../examples/counter.js";
import { newConfState, newHardState, newSnapshot, type Snapshot } from "../../../../src/raft/core/index.js";
import { LmdbStorage, MemoryStateMachine, RaftNode } from "../../../../src/runtime.js";
import { ManualClock, MemoryNetwork, MemorySnapshots } from "../../../../src/testing.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { bytes } from "../../../support/test-node.js";

async function open(dir: string, snapshots?: "inline"): Promise<LmdbStorage> {
  const log = await LmdbStorage.open({ dir, clusterId: "test", nodeId: 1n, snapshots });
  onTestFinished(() => log.close());
  return log;
}

function start(log: LmdbStorage): Promise<RaftNode> {
  const [clock, snapshots] = [new ManualClock(), new MemorySnapshots()];
  const transport = new MemoryNetwork(clock).connect(snapshots);
  const stateMachine = new MemoryStateMachine(new Counter());
  return RaftNode.start({ id: 1n, clusterId: "test", clock, log, snapshots, stateMachine, transport });
}

/** Returns a log that an own loop has written, opened as for RaftNode. */
async function ownLoopLog(snapshot: Snapshot): Promise<LmdbStorage> {
  const dir = temporaryFolder();
  const log = await open(dir, "inline");
  await log.append({ snapshot, entries: [], hardState: newHardState(1n, 0n, 1n), mustSync: true });
  await log.close();
  return open(dir);
}

test("a log that was opened with inline snapshots is refused at the start", async () => {
  await expect(start(await open(temporaryFolder(), "inline"))).rejects.toMatchObject({
    code: "invalidArgument",
    message: expect.stringMatching(/"inline".*remove that option/),
  });
});

test.each([
  { index: 1n, voters: [1n], state: "[]" },
  { index: 10n, voters: [1n], state: '{"a":1}' },
  { index: 10n, voters: [1n, 2n, 3n], state: '{"a":1}' },
])("an own loop's snapshot $state at $index with the voters $voters is named as the cause", async (given) => {
  const snapshot = newSnapshot(given.index, 1n, newConfState({ voters: given.voters }), bytes(given.state));
  const log = await ownLoopLog(snapshot);
  await expect(start(log)).rejects.toThrow(/written by a loop around RawNode.*Nothing is lost/);
  expect(log.installedSnapshot).toEqual(snapshot);
});

test("a log that begins with an empty state needs no snapshot, and is accepted", async () => {
  const node = await start(await ownLoopLog(newSnapshot(1n, 1n, newConfState({ voters: [1n] }))));
  onTestFinished(() => node.stop());
  expect(node.applied).toBe(1n);
});
