// Writes are readable at once and survive a restart: entries, hard state, membership, snapshots and compaction. Uses real LMDB in
// temporary folders. A "restart" closes the log and reopens the folder.

import { join } from "node:path";
import { create, toBinary } from "@bufbuild/protobuf";
import { describe, expect, test } from "vitest";
import { type Entry, EntryType, type Snapshot } from "../../../src/gen/eraftpb_pb.js";
import { MembershipRecordSchema, SnapshotDescriptorSchema } from "../../../src/gen/records/raft_pb.js";
import { InvariantViolation, StorageError } from "../../../src/raft/core/errors.js";
import { newConfState, newHardState, newSnapshot } from "../../../src/raft/core/messages.js";
import type { LogWrite } from "../../../src/raft/runtime/ports/log.js";
import { LmdbStorage } from "../../../src/raft/storage/lmdb-storage.js";
import { ENTRY_HEADER_BYTES } from "../../../src/raft/storage/log/records/run-codec.js";
import { SnapshotFiles } from "../../../src/raft/storage/snapshots/snapshot-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { contents, entriesOf, MEMBERS, numbered, openLog, writeOf } from "./support.js";

describe("a new folder", () => {
  test("is blank without a bootstrap membership, also after a restart", async () => {
    const dir = temporaryFolder();
    for (let opening = 0; opening < 2; opening += 1) {
      const log = await openLog(dir);
      expect(log.isBlank).toBe(true);
      expect(log.storage.firstIndex()).toBe(1n);
      expect(log.storage.lastIndex()).toBe(0n);
      expect(log.storage.term(0n)).toBe(0n);
      expect(log.storage.initialState().hardState).toEqual(newHardState(0n, 0n, 0n));
      await log.close();
    }
  });

  test("starts after index 1, term 1 with a bootstrap membership", async () => {
    const dir = temporaryFolder();
    for (let opening = 0; opening < 2; opening += 1) {
      const log = await openLog(dir, { bootstrap: MEMBERS });
      expect(log.isBlank).toBe(false);
      expect(log.storage.firstIndex()).toBe(2n);
      expect(log.storage.lastIndex()).toBe(1n);
      expect(log.storage.term(1n)).toBe(1n);
      expect(log.storage.initialState().hardState).toEqual(newHardState(1n, 0n, 1n));
      expect(log.membership).toEqual(MEMBERS);
      await log.close();
    }
  });
});

describe("a bootstrap membership", () => {
  test("is ignored by an initialized log, even if it differs", async () => {
    const dir = temporaryFolder();
    const log = await openLog(dir, { bootstrap: MEMBERS });
    await log.append(writeOf(entriesOf(2, 5, 1), 5));
    await log.close();
    const other = create(MembershipRecordSchema, { confState: newConfState({ voters: [9n] }), index: 1n });
    const again = await openLog(dir, { bootstrap: other });
    expect(again.membership).toEqual(MEMBERS);
    expect(contents(again)).toEqual(numbered(2, 5, 1));
  });

  test("is adopted by a folder that was opened before but never written to", async () => {
    const dir = temporaryFolder();
    await (await openLog(dir)).close();
    const log = await openLog(dir, { bootstrap: MEMBERS });
    expect(log.membership).toEqual(MEMBERS);
    expect(log.storage.firstIndex()).toBe(2n);
    await log.close();
    expect((await openLog(dir)).membership).toEqual(MEMBERS);
  });

  test.each<[string, (log: LmdbStorage) => Promise<void>]>([
    ["has voted", (log) => log.append({ ...writeOf([]), hardState: newHardState(3n, 2n, 0n) })],
    ["has seen a later term", (log) => log.append({ ...writeOf([]), hardState: newHardState(3n, 0n, 0n) })],
    [
      "has a membership",
      (log) => log.saveMembership({ ...MEMBERS, confState: newConfState({ voters: [7n] }) }),
    ],
  ])("is ignored by a blank folder that %s", async (_name, begin) => {
    const dir = temporaryFolder();
    const log = await openLog(dir);
    await begin(log);
    const before = [log.membership, log.storage.initialState()];
    await log.close();
    const again = await openLog(dir, { bootstrap: MEMBERS });
    expect([again.membership, again.storage.initialState()]).toEqual(before);
  });
});

describe("the log's identity", () => {
  test("a number is the same id as its bigint", async () => {
    const dir = temporaryFolder();
    const given: object = { nodeId: 7 };
    for (const options of [given, { nodeId: 7n }, given]) {
      const log = await openLog(dir, options);
      expect(log.identity.nodeId).toBe(7n);
      await log.close();
    }
  });

  test.each([
    { clusterId: "", nodeId: 1n },
    { clusterId: "x".repeat(257), nodeId: 1n },
    { clusterId: "é".repeat(129), nodeId: 1n },
    { clusterId: "c", nodeId: 0n },
    { clusterId: "c", nodeId: -1n },
    { clusterId: "c", nodeId: 2n ** 64n },
  ])("rejects an invalid identity: $clusterId, $nodeId", async (identity) => {
    const opened = openLog(temporaryFolder(), identity);
    await expect(opened).rejects.toThrow(RangeError);
    await expect(opened).rejects.toThrow(/^(clusterId|nodeId) must/);
  });

  test("accepts a 64-bit node ID and a 256-byte Unicode cluster ID", async () => {
    const dir = temporaryFolder();
    const identity = { clusterId: `Größe 漢字${"x".repeat(242)}`, nodeId: 2n ** 64n - 1n };
    await (await openLog(dir, identity)).close();
    expect((await openLog(dir, identity)).identity).toEqual(identity);
  });
});

describe("invalid appends", () => {
  test.each([
    ["leaves a gap", writeOf(entriesOf(12, 12, 1))],
    ["starts before the first entry", writeOf(entriesOf(1, 1, 1))],
    ["skips an index", writeOf([...entriesOf(11, 11, 1), ...entriesOf(13, 13, 1)])],
    ["has decreasing terms", writeOf([...entriesOf(11, 11, 2), ...entriesOf(12, 12, 1)])],
    ["replaces committed entries", writeOf(entriesOf(5, 6, 2))],
    ["commits beyond the last entry", writeOf([], 11)],
    ["has entries that fit, but commits beyond them", writeOf(entriesOf(11, 11, 1), 12)],
    ["lowers the commit index", writeOf([], 4)],
    ["lowers the term", writeOf([], 5, 0)],
    ["installs an older snapshot", snapshotWrite(newSnapshot(0n, 0n, newConfState()))],
  ])("an append that %s is rejected, as are all later writes", async (_name, write) => {
    const dir = temporaryFolder();
    const fatal: Error[] = [];
    const log = await openLog(dir, { bootstrap: MEMBERS, onFatal: (error) => fatal.push(error) });
    await log.append(writeOf(entriesOf(2, 10, 1), 5));
    await expect(log.append(write)).rejects.toThrow(InvariantViolation);
    expect(fatal).toHaveLength(1);
    expect(contents(log)).toEqual(numbered(2, 10, 1));
    await expect(log.append(writeOf(entriesOf(11, 11, 1)))).rejects.toThrow(InvariantViolation);
    await expect(log.saveMembership(MEMBERS)).rejects.toThrow(InvariantViolation);
    await log.close();
    expect(contents(await openLog(dir))).toEqual(numbered(2, 10, 1));
  });
});

test("accepts the same snapshot twice, but rejects one at index 0", async () => {
  const dir = temporaryFolder();
  const log = await openLog(dir);
  const snapshot = newSnapshot(50n, 1n, newConfState({ voters: [1n] }));
  for (let time = 0; time < 2; time += 1) await log.append(snapshotWrite(snapshot));
  await log.close();
  const again = await openLog(dir);
  expect([again.storage.firstIndex(), again.installedSnapshot]).toEqual([51n, snapshot]);
  const blank = await openLog(temporaryFolder());
  const nothing = snapshotWrite(newSnapshot(0n, 0n, newConfState({ voters: [1n] })));
  await expect(blank.append(nothing)).rejects.toThrow(InvariantViolation);
});

describe("arguments", () => {
  test("the caller may modify them right after the call", async () => {
    const dir = temporaryFolder();
    const log = await openLog(dir, { bootstrap: MEMBERS });
    const record = create(MembershipRecordSchema, {
      confState: newConfState({ voters: [1n] }),
      index: 7n,
      addresses: [{ id: 1n, address: "here:1" }],
    });
    const hardState = newHardState(5n, 2n, 1n);
    const written = [
      log.saveMembership(record),
      log.append({ snapshot: undefined, entries: [], hardState, mustSync: true }),
    ];
    record.confState?.voters.push(9n);
    record.addresses.length = 0;
    hardState.vote = 9n;
    await Promise.all(written);
    await log.close();
    const again = await openLog(dir);
    expect(again.membership.confState?.voters).toEqual([1n]);
    expect(again.membership.addresses.map(({ address }) => address)).toEqual(["here:1"]);
    expect(again.storage.initialState().hardState.vote).toBe(2n);
  });
});

test("modifying the returned state does not affect the log", async () => {
  const log = await openLog(temporaryFolder(), { bootstrap: MEMBERS });
  const { hardState, confState } = log.storage.initialState();
  confState.voters.length = 0;
  hardState.vote = 9n;
  expect(log.storage.initialState()).toEqual({
    hardState: newHardState(1n, 0n, 1n),
    confState: newConfState({ voters: [1n, 2n, 3n] }),
  });
  expect(log.membership).toEqual(MEMBERS);
});

describe("the membership", () => {
  test("a snapshot supplies IDs from its metadata and addresses from its descriptor", async () => {
    const dir = temporaryFolder();
    const log = await openLog(dir);
    const confState = newConfState({ voters: [1n, 2n], learners: [3n] });
    const described = create(MembershipRecordSchema, {
      confState,
      index: 90n,
      addresses: [{ id: 2n, address: "leader:1" }],
    });
    const descriptor = create(SnapshotDescriptorSchema, { snapshotId: "s", membership: described });
    const snapshot = newSnapshot(100n, 4n, confState, toBinary(SnapshotDescriptorSchema, descriptor));
    await log.append(snapshotWrite(snapshot));
    await log.close();
    const again = await openLog(dir);
    expect(again.isBlank).toBe(false);
    expect(again.membership).toEqual(described);
    expect(again.installedSnapshot).toEqual(snapshot);
    expect(again.storage.firstIndex()).toBe(101n);
    expect(again.storage.initialState().hardState.commit).toBe(100n);
  });
});

describe("compaction", () => {
  test("frees pages for new entries, over many batches", async () => {
    const dir = temporaryFolder();
    const log = await openLog(dir, { bootstrap: MEMBERS });
    await log.append(writeOf(entriesOf(2, 9001, 1, 100), 9001));
    const before = log.stats();
    await log.compact(9000n);
    const after = log.stats();
    expect(after.garbageKeys).toBe(0);
    expect(after.entries).toBe(1);
    expect(after.usedBytes).toBeLessThan(before.usedBytes / 10);
    expect(after.freeBytes).toBeGreaterThan(before.usedBytes / 2);
    await log.append(writeOf(entriesOf(9002, 12_000, 1)));
    expect(log.stats().fileBytes).toBe(after.fileBytes);
    await log.close();
    expect(contents(await openLog(dir)).join()).toBe(numbered(9001, 12_000, 1).join());
  });

  test("rejects an index beyond the commit index and loses nothing", async () => {
    const log = await openLog(temporaryFolder(), { bootstrap: MEMBERS });
    await log.append(writeOf(entriesOf(2, 10, 1), 5));
    await expect(log.compact(6n)).rejects.toThrow("committed up to 5");
    await log.compact(5n);
    expect(contents(log)).toEqual(numbered(6, 10, 1));
  });

  test("resumes after a crash", async () => {
    const dir = temporaryFolder();
    const log = await openLog(dir, { bootstrap: MEMBERS });
    await log.append(writeOf(entriesOf(2, 9001, 1), 9001));
    // Closing does not wait for the deletions, so it leaves the disk as a crash would.
    const compacted = log.compact(8000n);
    await log.close();
    await compacted;
    const again = await openLog(dir);
    expect(contents(again)).toEqual(numbered(8001, 9001, 1));
    expect(again.stats().garbageKeys).toBeGreaterThan(0);
    await again.compact(8001n);
    expect(again.stats().garbageKeys).toBe(0);
    expect(contents(again)).toEqual(numbered(8002, 9001, 1));
  });
});

describe("snapshot requests", () => {
  test("returns the latest snapshot if it covers the index and peer, or requests one", async () => {
    const dir = temporaryFolder();
    const snapshots = await SnapshotFiles.open(join(dir, "snapshots"));
    const log = await openLog(dir, { bootstrap: MEMBERS, snapshots });
    await log.append(writeOf(entriesOf(2, 20, 1), 20));
    const wanted: string[] = [];
    log.onSnapshotWanted = (index, to) => wanted.push(`${index} for ${to}`);
    const request = (index: bigint, to: bigint): Snapshot | string => {
      try {
        return log.storage.snapshot(index, to);
      } catch (error) {
        return error instanceof StorageError ? error.code : String(error);
      }
    };
    expect(request(0n, 2n)).toBe("snapshotTemporarilyUnavailable");
    const confState = newConfState({
      voters: [1n, 2n],
      votersOutgoing: [1n, 3n],
      learners: [4n],
      learnersNext: [5n],
    });
    const { metadata } = newSnapshot(10n, 1n, confState);
    if (metadata === undefined) throw new Error("the snapshot has no metadata");
    const snapshot = await snapshots.create(metadata, MEMBERS, (sink) => sink(new Uint8Array(10)));
    for (const member of [2n, 3n, 4n, 5n]) expect(request(10n, member)).toEqual(snapshot);
    expect(request(10n, 6n)).toBe("snapshotTemporarilyUnavailable");
    expect(request(11n, 2n)).toBe("snapshotTemporarilyUnavailable");
    await log.compact(10n);
    expect(request(10n, 2n)).toEqual(snapshot);
    await log.compact(11n);
    expect(request(10n, 2n)).toBe("snapshotTemporarilyUnavailable");
    expect(wanted).toEqual(["0 for 2", "10 for 6", "11 for 2", "10 for 2"]);
  });
});

describe("closing", () => {
  test("waits for pending appends, is idempotent and rejects later writes", async () => {
    const dir = temporaryFolder();
    const log = await openLog(dir, { bootstrap: MEMBERS });
    const written = log.append(writeOf(entriesOf(2, 500, 1)));
    await Promise.all([log.close(), log.close()]);
    await written;
    await expect(log.append(writeOf(entriesOf(501, 501, 1)))).rejects.toMatchObject({ code: "closed" });
    await expect(log.compact(1n)).rejects.toMatchObject({ code: "closed" });
    await expect(log.saveMembership(MEMBERS)).rejects.toMatchObject({ code: "closed" });
    expect(contents(await openLog(dir))).toEqual(numbered(2, 500, 1));
  });
});

test("caches 1,024 small entries, or up to 16,384 until they are applied", async () => {
  const log = await openLog(temporaryFolder(), { bootstrap: MEMBERS });
  const cachedEntries = () => log.stats().cachedBytes / (ENTRY_HEADER_BYTES + 24);
  await log.append(writeOf(entriesOf(2, 5_000, 1)));
  expect(cachedEntries()).toBe(4_999);
  expect(readToApply(log, 2n, 4_001n)).toHaveLength(3_999);
  expect(cachedEntries()).toBe(1_024);
  await log.append(writeOf(entriesOf(5_001, 30_000, 1)));
  expect(cachedEntries()).toBe(16 * 1_024);
  expect(contents(log).join()).toBe(numbered(2, 30_000, 1).join());
});

test("caches up to 2 MiB of large entries", async () => {
  const log = await openLog(temporaryFolder(), { bootstrap: MEMBERS });
  await log.append(writeOf(entriesOf(2, 501, 1, 10_000)));
  expect(readToApply(log, 2n, 502n)).toHaveLength(500);
  const { cachedBytes } = log.stats();
  expect(cachedBytes).toBeLessThanOrEqual(2 * 1024 ** 2);
  expect(cachedBytes).toBeGreaterThan(2 * 1024 ** 2 - 10_100);
});

test("a log that is already open cannot be opened again", async () => {
  const dir = temporaryFolder();
  await openLog(dir, { bootstrap: MEMBERS });
  const second = LmdbStorage.open({
    dir,
    clusterId: "test-cluster",
    nodeId: 1n,
    snapshots: await SnapshotFiles.open(join(dir, "snapshots")),
  });
  await expect(second).rejects.toMatchObject({ code: "locked" });
});

function snapshotWrite(snapshot: Snapshot): LogWrite {
  return { snapshot, entries: [], hardState: undefined, mustSync: true };
}

function readToApply({ storage }: LmdbStorage, low: bigint, high: bigint): readonly Entry[] {
  return storage.entries(low, high, Number.POSITIVE_INFINITY, { canAsync: false, purpose: "ready" });
}

describe("an inline snapshot", () => {
  const state = Uint8Array.of(0xff, 0xff, 0xff);
  const confState = newConfState({ voters: [1n, 2n, 3n, 4n] });

  /** Holds the entries 2 to 9, which are committed up to 6. */
  async function logWithEntries(dir: string, typeOfFifth = EntryType.EntryNormal): Promise<LmdbStorage> {
    const log = await openLog(dir, { bootstrap: MEMBERS, snapshots: "inline" });
    const entries = entriesOf(2, 9, 1).map((entry) =>
      entry.index === 5n ? { ...entry, entryType: typeOfFifth } : entry,
    );
    await log.append(writeOf(entries, 4));
    // As for a LightReady, the core reads committed entries that no stored hard state covers.
    log.storage.entries(2n, 7n, Infinity, { canAsync: false, purpose: "ready" });
    return log;
  }

  test("survives a restart with its membership and commit index, and the log keeps its entries", async () => {
    const dir = temporaryFolder();
    const log = await logWithEntries(dir);
    await log.saveSnapshot(6n, state, confState);
    await log.close();
    const again = await openLog(dir, { snapshots: "inline" });
    expect(again.installedSnapshot).toEqual(newSnapshot(6n, 1n, confState, state));
    expect(again.storage.initialState()).toEqual({ confState, hardState: newHardState(1n, 0n, 6n) });
    expect(contents(again)).toEqual(numbered(2, 9, 1));
  });

  test("may be followed by a Ready with an older commit index", async () => {
    const log = await logWithEntries(temporaryFolder());
    await log.saveSnapshot(6n, state, confState);
    await log.append(writeOf(entriesOf(10, 10, 1), 5));
    expect(log.storage.initialState().hardState.commit).toBe(6n);
  });

  test("is not changed through the values that the log returns, or by a refused call", async () => {
    const log = await logWithEntries(temporaryFolder());
    await log.saveSnapshot(6n, state, confState);
    log.installedSnapshot?.data.fill(0);
    log.storage.snapshot(0n, 4n).data.fill(0);
    log.membership.confState?.voters.pop();
    await expect(log.saveSnapshot(6n, state, newConfState())).rejects.toThrow("without voters");
    await expect(
      log.saveMembership({ ...MEMBERS, confState: newConfState({ voters: [1n, 1n] }) }),
    ).rejects.toThrow("twice");
    expect(log.installedSnapshot).toEqual(newSnapshot(6n, 1n, confState, state));
  });

  test("is offered to a peer, whose log accepts any bytes as the state", async () => {
    const log = await logWithEntries(temporaryFolder());
    await log.saveSnapshot(6n, state, confState);
    const peer = await openLog(temporaryFolder(), { snapshots: "inline" });
    await peer.append({ ...writeOf([], 6), snapshot: log.storage.snapshot(0n, 4n) });
    expect(peer.installedSnapshot?.data).toEqual(state);
    expect(peer.storage.initialState().confState).toEqual(confState);
  });

  test.each([5n, 7n, 10n])(
    "is refused at index %i, outside the last snapshot and the commit index",
    async (index) => {
      const log = await logWithEntries(temporaryFolder());
      await log.saveSnapshot(6n, state);
      await expect(log.saveSnapshot(index, state)).rejects.toThrow("from 6 to 6");
    },
  );

  test.each([
    ["a fraction as its index", [5.5, state], "index must be"],
    ["a string as its data", [6n, "abc"], "data must be a Uint8Array"],
  ])("is refused with %s", async (_, args, message) => {
    const log = await logWithEntries(temporaryFolder());
    await expect(Reflect.apply(log.saveSnapshot, log, args)).rejects.toThrow(message);
    expect(log.installedSnapshot).toBeUndefined();
  });

  test.each([EntryType.EntryConfChange, EntryType.EntryConfChangeV2])(
    "needs a membership only if it covers an unsaved change of type %i",
    async (entryType) => {
      const log = await logWithEntries(temporaryFolder(), entryType);
      await log.saveSnapshot(4n, state);
      await expect(log.saveSnapshot(5n, state)).rejects.toThrow("entry 5 is a membership change");
      await expect(log.saveSnapshot(6n, state)).rejects.toThrow("entry 5 is a membership change");
      await log.saveSnapshot(5n, state, confState);
      await log.saveSnapshot(6n, state);
      expect(log.installedSnapshot).toEqual(newSnapshot(6n, 1n, confState, state));
    },
  );

  test("must cover the entries that are compacted", async () => {
    const log = await logWithEntries(temporaryFolder());
    await expect(log.compact(2n)).rejects.toThrow("call saveSnapshot");
    await log.saveSnapshot(3n, state);
    await expect(log.compact(4n)).rejects.toThrow("call saveSnapshot");
    await log.compact(3n);
    expect(contents(log)).toEqual(numbered(4, 9, 1));
  });

  test("names the missing option when it is appended to a log without it", async () => {
    const log = await openLog(temporaryFolder(), { snapshots: undefined });
    const snapshot = newSnapshot(6n, 1n, confState, state);
    await expect(log.append({ ...writeOf([], 6), snapshot })).rejects.toThrow('snapshots: "inline"');
  });

  test("is refused by a log whose snapshots are files", async () => {
    const log = await openLog(temporaryFolder(), { bootstrap: MEMBERS });
    await expect(log.saveSnapshot(1n, state)).rejects.toThrow('snapshots: "inline"');
  });
});
