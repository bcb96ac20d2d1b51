// Tests a group's log beyond the common log contract: deferred writes, snapshots, logging, and reopening while the file stays
// open. Uses real LMDB.

import { join } from "node:path";
import { create, toBinary } from "@bufbuild/protobuf";
import { describe, expect, test, vi } from "vitest";
import { MembershipRecordSchema, SnapshotDescriptorSchema } from "../../../src/gen/records/raft_pb.js";
import { InvariantViolation } from "../../../src/raft/core/errors.js";
import { entrySize, newConfState, newHardState, newSnapshot } from "../../../src/raft/core/messages.js";
import type { LogWrite } from "../../../src/raft/runtime/ports/log.js";
import type { GroupLog } from "../../../src/raft/storage/group-log.js";
import type { GroupLogsOptions } from "../../../src/raft/storage/group-logs.js";
import { ENTRY_HEADER_BYTES } from "../../../src/raft/storage/log/records/run-codec.js";
import { errorCodeOf } from "../../support/entries.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { contents, entriesOf, MEMBERS, openGroup, openGroups, watchedLogger, writeOf } from "./support.js";

const VOTERS = newConfState({ voters: [1n, 2n] });

function install(index: bigint, data?: Uint8Array): LogWrite {
  return { ...writeOf([]), snapshot: newSnapshot(index, 1n, VOTERS, data) };
}

/** Creates group 7 with entries 2 to 30, committed up to 20. */
async function filled(options: Partial<GroupLogsOptions> = {}) {
  const dir = temporaryFolder();
  const logs = await openGroups(dir, options);
  const log = await openGroup(logs, 7n);
  await log.append(writeOf(entriesOf(2, 30, 1), 20));
  return { dir, logs, log };
}

function stateOf(log: GroupLog) {
  const { storage, membership, isBlank } = log;
  return {
    ...storage.initialState(),
    membership,
    isBlank,
    entries: contents(log),
    first: storage.firstIndex(),
  };
}

test("a new commit index is flushed only with mustSync, entries or a snapshot", async () => {
  const { log } = await filled();
  const writes: Readonly<Record<string, LogWrite>> = {
    alone: { ...writeOf([], 21), mustSync: false },
    "with mustSync": writeOf([], 22),
    "with entries": { ...writeOf(entriesOf(31, 31, 1), 23), mustSync: false },
    "with a snapshot": { ...install(40n), hardState: newHardState(1n, 0n, 40n), mustSync: false },
  };
  const written: string[] = [];
  for (const [name, write] of Object.entries(writes)) {
    const { batches } = log.stats();
    await log.append(write);
    if (log.stats().batches > batches) written.push(name);
  }
  expect(written).toEqual(["with mustSync", "with entries", "with a snapshot"]);
});

describe("a snapshot", () => {
  test("sets the members, with their index and addresses from its descriptor if present", async () => {
    const { log } = await filled();
    await log.append(install(40n));
    expect(log.membership).toEqual({ ...MEMBERS, confState: VOTERS, index: 40n });
    const membership = create(MembershipRecordSchema, {
      index: 45n,
      addresses: [{ id: 2n, address: "there:1" }],
    });
    const descriptor = create(SnapshotDescriptorSchema, { membership });
    await log.append(install(50n, toBinary(SnapshotDescriptorSchema, descriptor)));
    expect(stateOf(log)).toMatchObject({
      membership: { ...membership, confState: VOTERS },
      confState: VOTERS,
      hardState: newHardState(1n, 0n, 50n),
    });
  });

  test("is not served without its body after it has replaced the log", async () => {
    const { log } = await filled();
    await log.append(install(40n));
    expect(errorCodeOf(() => log.storage.snapshot(0n, 2n))).toBe("snapshotTemporarilyUnavailable");
  });

  test("is rejected and logged if older than the log, and the group cannot be reopened", async () => {
    const logger = watchedLogger();
    const onFatal = vi.fn();
    const { logs, log } = await filled({ logger, onFatal });
    await log.compact(20n);
    const error: unknown = await log.append(install(19n)).catch((refusal: unknown) => refusal);
    expect(error).toEqual(
      new InvariantViolation("a snapshot at 19 cannot replace a log that begins after 20"),
    );
    expect(logger.error.mock.calls).toEqual([
      [{ error, group: 7n }, expect.stringContaining("invalid write")],
    ]);
    expect(onFatal, "the file is intact, so the error is not fatal").not.toHaveBeenCalled();
    await expect(log.compactFile()).rejects.toBe(error);
    await log.close();
    await expect(openGroup(logs, 7n)).rejects.toMatchObject({ code: "closed", cause: error });
  });
});

test("compacting already removed entries is a no-op", async () => {
  const { log } = await filled();
  await log.compact(10n);
  const before = log.stats();
  for (const index of [0n, 9n, 10n]) await log.compact(index);
  expect(log.stats()).toMatchObject({ batches: before.batches, changes: before.changes, entries: 20 });
});

test("the caller may modify an address right after saving it", async () => {
  const { log } = await filled();
  const addresses = MEMBERS.addresses.map((each) => ({ ...each }));
  const saved = log.saveMembership({ ...MEMBERS, addresses });
  for (const each of addresses) each.address = "elsewhere:1";
  await saved;
  expect(log.membership).toEqual(MEMBERS);
});

test("entries leave the cache when read for applying, but not when read for a peer", async () => {
  const [entry] = entriesOf(2, 2, 1);
  if (entry === undefined) throw new Error("expected an entry");
  const recordBytes = ENTRY_HEADER_BYTES + entry.data.length;
  const { log } = await filled({ cacheBytes: 2 * recordBytes });
  const heldAfter = (purpose: "ready" | "other", fitting: number): number => {
    log.storage.entries(2n, 21n, fitting * entrySize(entry), { canAsync: false, purpose });
    return log.stats().cachedBytes / recordBytes;
  };
  expect([heldAfter("other", 19), heldAfter("ready", 5), heldAfter("ready", 19)]).toEqual([29, 24, 10]);
});

describe("a reopened group", () => {
  test("keeps its state, including deferred writes", async () => {
    const { logs, log } = await filled();
    await log.append(writeOf(entriesOf(25, 28, 2), 22, 2));
    await log.compact(10n);
    await log.saveMembership({ ...MEMBERS, confState: VOTERS, index: 22n });
    await log.append({ ...writeOf([], 26, 2), mustSync: false });
    const before = stateOf(log);
    await log.close();
    const again = await openGroup(logs, 7n);
    expect(stateOf(again)).toEqual(before);
    expect([10n, 24n, 25n].map((index) => again.storage.term(index))).toEqual([1n, 1n, 2n]);
  });

  test("stays locked when its previous handle is closed again", async () => {
    const { logs, log } = await filled();
    await log.close();
    await openGroup(logs, 7n);
    await log.close();
    await expect(openGroup(logs, 7n)).rejects.toMatchObject({
      code: "locked",
      problem: "group 7 is already open",
    });
  });

  test("logs its position", async () => {
    const logger = watchedLogger();
    const { dir, logs, log } = await filled({ logger });
    await log.close();
    await openGroup(logs, 7n);
    const fields = {
      file: join(dir, "raft.mdb"),
      group: 7n,
      firstIndex: 2n,
      lastIndex: 30n,
      term: 1n,
      commit: 20n,
    };
    expect(logger.debug).toHaveBeenLastCalledWith(fields, "the log is open");
  });
});

describe("a group without initial members", () => {
  test("is persisted and accepts a bootstrap membership later", async () => {
    const dir = temporaryFolder();
    const before = await openGroups(dir);
    await openGroup(before, 7n, {});
    await before.close();
    const logs = await openGroups(dir);
    expect([logs.groupIds, logs.stats().groups]).toEqual([[7n], 1]);
    const blank = await openGroup(logs, 7n, {});
    expect(stateOf(blank)).toMatchObject({ isBlank: true, first: 1n, hardState: newHardState(0n, 0n, 0n) });
    expect(logs.stats().batches).toBe(0);
    await blank.close();
    expect(stateOf(await openGroup(logs, 7n))).toMatchObject({
      isBlank: false,
      first: 2n,
      membership: MEMBERS,
    });
  });

  test.each([
    ["an entry", writeOf(entriesOf(1, 1, 1))],
    ["a vote", { ...writeOf([]), hardState: newHardState(0n, 2n, 0n) }],
  ])("ignores a bootstrap membership once it has %s", async (_, write) => {
    const logs = await openGroups(temporaryFolder());
    const log = await openGroup(logs, 7n, {});
    await log.append(write);
    const before = stateOf(log);
    expect(before.isBlank).toBe(true);
    await log.close();
    expect(stateOf(await openGroup(logs, 7n))).toEqual(before);
  });
});
