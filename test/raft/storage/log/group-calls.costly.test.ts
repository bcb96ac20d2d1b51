// Changes issued without awaiting each other share batches, and must have the same result as sequential ones. They are compared
// with plain lists: in the open log, after a restart, and through the inspector.

import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import type { GroupLog } from "../../../../src/raft/storage/group-log.js";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import { LogInspector } from "../../../../src/raft/storage/tools/inspect-log.js";
import { verifyLog } from "../../../../src/raft/storage/tools/verify-log.js";
import { propertyRuns } from "../../../support/property.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { generator, RandomWriter } from "../random-writer.js";
import { contents, MEMBERS, openGroup, openGroups } from "../support.js";

const GROUPS = [0n, 1n, 2n, 3n];
const STARTS = 5;
const MAX_BURSTS = 4;
const MAX_CALLS = 10;
/** Every read goes to the disk, and the file is never compacted automatically. */
const OPTIONS = { cacheBytes: 0, compactFileBytes: Number.POSITIVE_INFINITY };

function requireEqual(log: GroupLog, writer: RandomWriter, when: string): void {
  const name = `group ${log.groupId} ${when}`;
  expect(contents(log), name).toEqual(writer.expected);
  expect(log.storage.firstIndex(), name).toBe(writer.first);
  expect(log.storage.initialState().hardState, name).toEqual(writer.hardState);
  expect(log.membership, name).toEqual(writer.membership);
  expect(log.installedSnapshot, name).toEqual(writer.snapshot);
}

/** Reads a log's entries directly from the file. */
async function inspect(dir: string, group: bigint) {
  const inspector = await LogInspector.open(dir, { group });
  const entries = { committed: new Set<string>(), uncommitted: new Set<string>() };
  for (const item of inspector.items()) {
    if (item.kind !== "entry" || item.standing === "leftover" || item.standing === "unknown") continue;
    entries[item.standing].add(`${item.entry.index}/${item.entry.term}`);
  }
  const { problems } = await verifyLog(inspector);
  await inspector.close();
  return { ...entries, problems };
}

test("concurrent changes have the same result as sequential ones", async () => {
  const run = fc.property(fc.integer({ min: 0 }), async (seed) => {
    const random = generator(seed);
    const dir = temporaryFolder();
    const call = (writer: RandomWriter): Promise<void> => {
      const kind = random(11);
      if (kind === 10) return writer.saveMembership();
      return kind === 0 ? writer.install() : kind < 3 ? writer.compact() : writer.write(8);
    };
    const before = new Map<bigint, RandomWriter>();
    const snapshots = await SnapshotFiles.open(join(dir, "snapshots"));
    for (let start = 0; start < STARTS; start += 1) {
      const logs = await openGroups(dir, OPTIONS);
      const opened = await Promise.all(
        GROUPS.map((groupId) => openGroup(logs, groupId, { snapshots, bootstrap: MEMBERS })),
      );
      const writers = opened.map((log) => {
        const writer = new RandomWriter(log, random, before.get(log.groupId));
        before.set(log.groupId, writer);
        return { log, writer };
      });
      for (const { log, writer } of writers) requireEqual(log, writer, `after start ${start}`);
      for (let bursts = 1 + random(MAX_BURSTS); bursts > 0; bursts -= 1) {
        const calls: Promise<void>[] = [];
        for (const { writer } of writers) {
          for (let count = random(MAX_CALLS); count > 0; count -= 1) calls.push(call(writer));
        }
        if (random(2) === 0) await nextTurn();
        else await Promise.all(calls);
        for (const { log, writer } of writers) expect(contents(log)).toEqual(writer.expected);
      }
      await logs.close();
      for (const { log, writer } of writers) {
        const { committed, uncommitted, problems } = await inspect(dir, log.groupId);
        const count = Number(writer.commit - writer.first) + 1;
        expect([...committed], `group ${log.groupId}`).toEqual(writer.expected.slice(0, count));
        expect([...uncommitted], `group ${log.groupId}`).toEqual(writer.expected.slice(count));
        expect(problems).toEqual([]);
      }
    }
  });
  await fc.assert(run, { ...propertyRuns(4), endOnFailure: true });
});
