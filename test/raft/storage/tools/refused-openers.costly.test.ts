// A refused opener must not change the folder. Others try to open it before each file operation of its owner, which creates a
// log, stores snapshots and compacts its file.

import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { create, fromBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { SnapshotMetadataSchema } from "../../../../src/gen/eraftpb_pb.js";
import { SnapshotDescriptorSchema } from "../../../../src/gen/records/raft_pb.js";
import { newConfState } from "../../../../src/raft/core/messages.js";
import { findHolder } from "../../../../src/raft/storage/folder-lock.js";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import { MembershipRewrite } from "../../../../src/raft/storage/tools/membership-rewrite.js";
import { crc32 } from "../../../../src/util/checksum.js";
import { beforeFileOperations } from "../../../support/failing-files.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { contents, entriesOf, MEMBERS, numbered, openLog, WITHOUT_TIMERS, writeOf } from "../support.js";

const OPENERS: Readonly<Record<string, (dir: string) => Promise<unknown>>> = {
  "another node": (dir) => openLog(dir),
  "a tool that changes the membership": (dir) => MembershipRewrite.open(dir),
};

/** Returns a fingerprint of each file except lock claims. */
function filesIn(dir: string): Record<string, string> {
  const names = readdirSync(dir, { recursive: true, encoding: "utf8" }).filter(
    (name) => !name.startsWith("lock-"),
  );
  const files = names.toSorted().map((name) => {
    const path = join(dir, name);
    const stats = statSync(path);
    // lmdb may update its reader table at any time.
    const hasContents = stats.isFile() && !name.endsWith("-lock");
    return [name, `inode ${stats.ino}, checksum ${hasContents ? crc32(readFileSync(path)) : "none"}`];
  });
  return Object.fromEntries(files);
}

const metadata = create(SnapshotMetadataSchema, {
  index: 10n,
  term: 1n,
  confState: newConfState({ voters: [1n, 2n, 3n] }),
});

/** Runs every operation that creates, renames or removes files. */
async function live(dir: string): Promise<void> {
  const snapshots = await SnapshotFiles.open(join(dir, "snapshots"));
  const log = await openLog(dir, {
    snapshots,
    bootstrap: MEMBERS,
    compactFileBytes: Number.POSITIVE_INFINITY,
    // The flush of an idle log would run beside these steps, which then change the files during an attempt.
    clock: WITHOUT_TIMERS,
  });
  await log.append(writeOf(entriesOf(2, 20, 1), 20));
  const made = await snapshots.create(metadata, MEMBERS, (sink) => sink(Buffer.from("a state")));
  const descriptor = { ...fromBinary(SnapshotDescriptorSchema, made.data), snapshotId: "received" };
  const receiver = await snapshots.receive(descriptor);
  await receiver.write(0, Buffer.from("a state"));
  await receiver.finish();
  await log.compact(10n);
  expect(await log.compactFile()).toBe(true);
  await log.close();
}

test.each(Object.keys(OPENERS))("%s changes nothing when it is refused, at any moment", async (name) => {
  const dir = temporaryFolder();
  const refusals = new Set<string>();
  let isTrying = false;
  const attempt = async (moment: string): Promise<void> => {
    if ((await findHolder(dir)) === undefined) return;
    const before = filesIn(dir);
    const outcome: unknown = await OPENERS[name]?.(dir).catch((error: unknown) => error);
    expect(filesIn(dir), `after a refusal before the owner's ${moment}`).toEqual(before);
    // Until the log exists, a tool fails because it finds none.
    if ("raft.mdb" in before) expect(outcome, `before ${moment}`).toMatchObject({ code: "locked" });
    refusals.add(moment);
  };
  await beforeFileOperations(
    () => live(dir),
    (moment) => {
      if (isTrying) return undefined;
      isTrying = true;
      return attempt(moment).finally(() => {
        isTrying = false;
      });
    },
  );
  expect([...refusals]).toEqual(expect.arrayContaining(["open", "rename", "rm", "sync", "write"]));
  expect(contents(await openLog(dir))).toEqual(numbered(11, 20, 1));
});
