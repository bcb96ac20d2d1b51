// Tests rewriting the membership in a stopped node's log: what changes, what stays, and what prevents it. Uses real logs.

import { readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { describe, expect, onTestFinished, test } from "vitest";
import {
  type RecoverOptions,
  recoverNode,
  reportSurvivor,
} from "../../../../src/admin/recovery/recover-node.js";
import { EntryType, SnapshotMetadataSchema } from "../../../../src/gen/eraftpb_pb.js";
import type { MembershipRecord } from "../../../../src/gen/records/raft_pb.js";
import { newConfState, newHardState, newNormalEntry } from "../../../../src/raft/core/messages.js";
import { findHolder } from "../../../../src/raft/storage/folder-lock.js";
import { LmdbFile } from "../../../../src/raft/storage/lmdb/lmdb-file.js";
import { findDatabase } from "../../../../src/raft/storage/lmdb/lmdb-tree.js";
import { GROUPS_DATABASE } from "../../../../src/raft/storage/log/records/group-keys.js";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import { LogInspector } from "../../../../src/raft/storage/tools/inspect-log.js";
import { MembershipRewrite } from "../../../../src/raft/storage/tools/membership-rewrite.js";
import { resolveNoNames } from "../../../cli/surroundings.js";
import { openFiles } from "../../../support/open-files.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { damaged } from "../stored-records.js";
import {
  contents,
  entriesOf,
  MEMBERS,
  numbered,
  openGroup,
  openGroups,
  openLog,
  writeOf,
} from "../support.js";

resolveNoNames();

const ALONE = new Map([[1n, "new-1:4001"]]);
const SURVIVORS = new Map([
  [1n, "node-1:4001"],
  [2n, "node-2:4001"],
]);

/** Creates entries 2 to 20, committed up to 15, in term 3, with a vote for node 2. `change` is the index of a membership change. */
async function stoppedLog(change?: number): Promise<string> {
  const dir = await logFolder();
  const log = await openLog(dir, { bootstrap: MEMBERS });
  const entries = entriesOf(2, 20, 3).map((entry) =>
    entry.index === BigInt(change ?? 0)
      ? { ...newNormalEntry(3n, entry.index), entryType: EntryType.EntryConfChangeV2 }
      : entry,
  );
  await log.append({ ...writeOf(entries), hardState: newHardState(3n, 2n, 15n) });
  await log.close();
  return dir;
}

async function logFolder(): Promise<string> {
  return join(temporaryFolder(), "log");
}

async function rewriteTo(dir: string, options: RecoverOptions): Promise<void> {
  await recoverNode(dirname(dir), { reuseClusterId: true, ...options });
  expect(openFiles(dir)).toEqual([]);
}

describe("a single survivor", () => {
  test("becomes the only voter in a new term, and keeps its entries and commit index", async () => {
    const dir = await stoppedLog(18);
    await rewriteTo(dir, { members: ALONE });
    const log = await openLog(dir);
    expect(contents(log)).toEqual(numbered(2, 20, 3));
    expect(log.storage.initialState()).toMatchObject({
      hardState: { term: 4n, vote: 0n, commit: 15n },
      confState: { voters: [1n], learners: [], votersOutgoing: [] },
    });
    // A change to the old membership that is still in the log counts as applied.
    expect(log.membership).toMatchObject({ index: 20n, addresses: [{ id: 1n, address: "new-1:4001" }] });
  });

  test("a file with one group stays readable by earlier versions", async () => {
    const dir = await stoppedLog();
    await rewriteTo(dir, { members: ALONE });
    const file = LmdbFile.open(join(dir, "raft.mdb"));
    onTestFinished(() => file.close());
    expect(findDatabase(file, GROUPS_DATABASE)).toBeUndefined();
  });

  test("a new cluster ID replaces the folder's old one", async () => {
    const dir = await stoppedLog();
    await rewriteTo(dir, { members: ALONE, newClusterId: "reborn" });
    await expect(openLog(dir)).rejects.toMatchObject({ code: "foreignCluster" });
    expect((await openLog(dir, { clusterId: "reborn" })).identity.clusterId).toBe("reborn");
  });
});

describe("one group among others", () => {
  async function stoppedGroups(): Promise<string> {
    const dir = await logFolder();
    const logs = await openGroups(dir);
    for (const groupId of [0n, 7n, 8n]) {
      const log = await openGroup(logs, groupId);
      await log.append(writeOf(entriesOf(2, 20, 3), 15, 3));
    }
    await logs.close();
    return dir;
  }

  test.each([0n, 7n])(
    "rewriting group %d under a new cluster id keeps the other groups' members, and lets all groups jump",
    async (changed) => {
      const dir = await stoppedGroups();
      await rewriteTo(dir, { group: changed, members: ALONE, newClusterId: "reborn" });
      const logs = await openGroups(dir, { clusterId: "reborn" });
      for (const groupId of [0n, 7n, 8n]) {
        const log = await openGroup(logs, groupId);
        expect(contents(log)).toEqual(numbered(2, 20, 3));
        expect(log.storage.initialState(), `group ${groupId}`).toMatchObject({
          hardState: { term: 4n, commit: 15n },
          confState: { voters: groupId === changed ? [1n] : [1n, 2n, 3n] },
        });
        expect(log.membership.pendingJumps).toBe(1);
      }
    },
  );

  test("a jump stays due through further recoveries before the next start", async () => {
    const dir = await stoppedGroups();
    for (const newClusterId of ["second", "second", "third", "third"])
      await rewriteTo(dir, { group: 7n, members: ALONE, newClusterId });
    const log = await openGroup(await openGroups(dir, { clusterId: "third" }), 7n);
    expect(log.membership.pendingJumps).toBe(1);
  });

  test("compacted or replaced membership changes are ignored", async () => {
    const dir = await logFolder();
    const logs = await openGroups(dir);
    const log = await openGroup(logs, 7n);
    const changes = entriesOf(2, 20, 1).map((entry) =>
      [5n, 10n, 18n].includes(entry.index) ? { ...entry, entryType: EntryType.EntryConfChangeV2 } : entry,
    );
    await log.append(writeOf(changes, 8));
    await log.append(writeOf(entriesOf(15, 20, 2), 8, 2));
    await log.compact(5n);
    await logs.close();
    const rewrite = await MembershipRewrite.open(dir);
    onTestFinished(() => rewrite.close());
    expect(await rewrite.membershipEntries(7n)).toEqual([10n]);
  });

  test("an unknown group is rejected", async () => {
    const dir = await stoppedGroups();
    await expect(rewriteTo(dir, { group: 9 })).rejects.toThrow(/no group 9/);
    // The node can be started again.
    await openGroups(dir);
  });
});

describe("several survivors", () => {
  test("each keeps its membership index, so that later changes apply consistently", async () => {
    const dir = await stoppedLog();
    await rewriteTo(dir, { members: SURVIVORS });
    const log = await openLog(dir);
    expect(log.membership).toMatchObject({ index: 1n, confState: { voters: [1n, 2n] } });
    expect(log.storage.initialState().hardState.term).toBe(4n);
  });

  test("the result does not depend on the order of the members", async () => {
    const dir = await stoppedLog();
    const members = new Map([10n, 3n, 1n, 2n].map((id) => [id, `new-${id}:4001`]));
    const voters = [1n, 2n, 3n, 10n];
    await rewriteTo(dir, { members });
    expect((await openLog(dir)).membership).toMatchObject({
      confState: newConfState({ voters }),
      addresses: voters.map((id) => ({ id, address: `new-${id}:4001` })),
    });
  });

  test.each([8, 18])(
    "a membership change in the log is rejected, committed or not: index %d",
    async (index) => {
      await expect(rewriteTo(await stoppedLog(index), { members: SURVIVORS })).rejects.toThrow(
        new RegExp(`entries ${index}.*recover one node alone`),
      );
    },
  );
});

test("a survivor whose log is fully compacted reports the term of its last entry", async () => {
  const dir = await stoppedLog();
  const log = await openLog(dir);
  await log.append({ ...writeOf([]), hardState: newHardState(5n, 0n, 20n) });
  await log.compact(20n);
  await log.close();
  const { replicas } = JSON.parse(await reportSurvivor(dirname(dir)));
  expect(replicas).toMatchObject([{ lastIndex: "20", lastTerm: "3" }]);
});

test("a survivor that has not applied a split yet gets a tombstone for the group that another one recovers", async () => {
  const [first, second] = [await stoppedLog(), await logFolder()];
  const logs = await openGroups(second, { nodeId: 2n });
  const members = { ...MEMBERS, confState: newConfState({ voters: [1n, 2n, 3n, 4n] }) };
  await openGroup(logs, 7n, { bootstrap: members });
  await logs.close();
  const survivors = await Promise.all([first, second].map((dir) => reportSurvivor(dirname(dir))));
  const recover = () => recoverNode(dirname(first), { lost: [3, 4], survivors });
  expect(await recover()).toMatchObject({ changes: [], isComplete: false });
  expect(await recover()).toMatchObject({ isComplete: true });
  const reopened = await openGroups(first);
  expect(reopened.isRemoved(7n)).toBe(true);
  expect(contents(await openGroup(reopened, 0n))).toEqual(numbered(2, 20, 3));
});

describe("runs that change nothing", () => {
  test("a log that a node has open is refused", async () => {
    const dir = await stoppedLog();
    await openLog(dir);
    await expect(MembershipRewrite.open(dir)).rejects.toMatchObject({ code: "locked" });
  });

  test.each([
    { part: "17/3 ", key: "/raft/entry/2 to 20", messagePart: "move the folder away" },
    { part: "test-cluster", key: "/raft/identity", messagePart: "recover another node" },
  ])("a log with a damaged $key is refused and left unlocked", async ({ part, key, messagePart }) => {
    const dir = await stoppedLog();
    const file = join(dir, "raft.mdb");
    writeFileSync(file, damaged(readFileSync(file), Buffer.from(part)));
    const message = expect.stringContaining(messagePart);
    await expect(rewriteTo(dir, {})).rejects.toMatchObject({ code: "checksum", key, message });
    expect(await findHolder(dir)).toBeUndefined();
  });

  test("a dry run keeps the membership", async () => {
    const dir = await stoppedLog();
    await rewriteTo(dir, { members: ALONE, dryRun: true });
    const inspector = await LogInspector.open(dir);
    onTestFinished(() => inspector.close());
    expect(inspector.records.membership?.confState?.voters).toEqual([1n, 2n, 3n]);
  });
});

test.each([
  { after: "members were removed", members: SURVIVORS },
  { after: "addresses were changed", members: new Map([1n, 2n, 3n].map((id) => [id, `new-${id}:4001`])) },
  { after: "a plain restart", members: undefined },
])("after $after, the log serves no snapshot with an outdated membership", async ({ members }) => {
  const dir = await stoppedLog();
  const snapshots = await SnapshotFiles.open(temporaryFolder());
  const snapshotOf = (membership: MembershipRecord) => {
    const confState = membership.confState ?? newConfState();
    const metadata = create(SnapshotMetadataSchema, { index: 15n, term: 3n, confState });
    return snapshots.create(metadata, membership, (sink) => sink(Uint8Array.of(1)));
  };
  let current = await snapshotOf(MEMBERS);
  if (members !== undefined) await rewriteTo(dir, { members });
  const log = await openLog(dir, { snapshots });
  if (members !== undefined) {
    const wantedFor: bigint[] = [];
    log.onSnapshotWanted = (_, to) => wantedFor.push(to);
    expect(() => log.storage.snapshot(0n, 2n)).toThrow("snapshotTemporarilyUnavailable");
    expect(wantedFor).toEqual([2n]);
    current = await snapshotOf(log.membership);
    // Later changes are delivered through the log.
    await log.saveMembership({ ...log.membership, index: 16n });
  }
  expect(log.storage.snapshot(0n, 2n)).toEqual(current);
});
