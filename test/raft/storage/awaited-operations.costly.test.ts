// A call must not resolve before all its work is done. Each file or lmdb operation of the call is blocked in turn, and the call
// must stay pending meanwhile. This finds any step that is started but not awaited.

import { join } from "node:path";
import { create, fromBinary } from "@bufbuild/protobuf";
import { describe, expect, onTestFinished, test } from "vitest";
import { type Snapshot, SnapshotMetadataSchema } from "../../../src/gen/eraftpb_pb.js";
import { SnapshotDescriptorSchema } from "../../../src/gen/records/raft_pb.js";
import type { SnapshotReceiver } from "../../../src/raft/runtime/ports/snapshot-store.js";
import { FolderLock } from "../../../src/raft/storage/folder-lock.js";
import type { GroupLog } from "../../../src/raft/storage/group-log.js";
import type { GroupLogs } from "../../../src/raft/storage/group-logs.js";
import { LogEnvironment } from "../../../src/raft/storage/log/environment.js";
import { SnapshotFiles } from "../../../src/raft/storage/snapshots/snapshot-files.js";
import { makeFolderDurable } from "../../../src/raft/storage/storage-files.js";
import { MembershipRewrite } from "../../../src/raft/storage/tools/membership-rewrite.js";
import { beforeFileOperations } from "../../support/failing-files.js";
import { gate } from "../../support/gate.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { entriesOf, MEMBERS, openGroup, openGroups, quiet, writeOf } from "./support.js";

const OPTIONS = { compactFileBytes: Number.POSITIVE_INFINITY, freeBytes: async () => 2 ** 40 };
const BODY = Buffer.alloc(1_000, "a state ");

type Before = (name: string) => Promise<void> | undefined;
type Watch = (call: () => Promise<unknown>, before: Before) => Promise<unknown>;
/** Prepares a folder and returns the call to test. */
type Prepare = (dir: string) => Promise<() => Promise<unknown>>;

const LMDB_OPERATIONS = ["write", "fill", "writeFormat", "writeItems", "prepareForGroups", "close"] as const;

async function beforeLmdbOperations(call: () => Promise<unknown>, before: Before): Promise<unknown> {
  const { prototype } = LogEnvironment;
  const undo = LMDB_OPERATIONS.map((name) => {
    const real: object = prototype[name];
    const watched = new Proxy(real, {
      apply(_target, self, args) {
        const run = (): unknown => Reflect.apply(Object(real), self, args);
        const first = before(name);
        return first === undefined ? run() : first.then(run);
      },
    });
    Reflect.set(prototype, name, watched);
    return () => Reflect.set(prototype, name, real);
  });
  try {
    return await call();
  } finally {
    for (const each of undo) each();
  }
}

/** Blocks each operation once, and resolves with their names. */
async function holdEach(watch: Watch, prepare: Prepare): Promise<readonly string[]> {
  const held: string[] = [];
  for (;;) {
    const call = await prepare(temporaryFolder());
    await quiet();
    let count = 0;
    let isSettled = false;
    let release = (): void => {};
    const { open: onHeld, opened: isHeld } = gate();
    const ended = watch(
      async () => {
        await call();
        isSettled = true;
        // An operation that only starts now was not awaited either.
        await quiet();
      },
      (name) => {
        count += 1;
        if (count !== held.length + 1) return undefined;
        held.push(name);
        count = Number.POSITIVE_INFINITY;
        onHeld();
        return new Promise((resolve) => {
          release = resolve;
        });
      },
    );
    await Promise.race([isHeld, ended]);
    if (count !== Number.POSITIVE_INFINITY) return held;
    await quiet();
    expect(isSettled, `settled before "${held.at(-1)}", operation ${held.length}`).toBe(false);
    release();
    await ended;
  }
}

async function filledGroups(dir: string): Promise<{ readonly logs: GroupLogs; readonly log: GroupLog }> {
  const logs = await openGroups(dir, OPTIONS);
  const [log] = [await openGroup(logs, 0n), await openGroup(logs, 1n)];
  await log.append(writeOf(entriesOf(2, 20, 1), 20));
  return { logs, log };
}

function make(files: SnapshotFiles, index: bigint): Promise<Snapshot> {
  return files.create(create(SnapshotMetadataSchema, { index, term: 1n }), MEMBERS, (sink) => sink(BODY));
}

interface Transfer {
  readonly files: SnapshotFiles;
  readonly snapshot: Snapshot;
  readonly receive: () => Promise<SnapshotReceiver>;
}

async function transferTo(dir: string): Promise<Transfer> {
  const snapshot = await make(await SnapshotFiles.open(temporaryFolder()), 10n);
  const files = await SnapshotFiles.open(dir, OPTIONS);
  const receive = async (): Promise<SnapshotReceiver> => {
    const receiver = await files.receive(fromBinary(SnapshotDescriptorSchema, snapshot.data));
    onTestFinished(() => receiver.suspend());
    return receiver;
  };
  return { files, snapshot, receive };
}

const WITH_FILES: Readonly<Record<string, Prepare>> = {
  "a folder is created": async (dir) => () => makeFolderDurable(join(dir, "a", "b")),
  "a folder is locked by a file": async (dir) => () => FolderLock.acquire(dir, "file"),
  "a log is created": async (dir) => () => openGroups(join(dir, "log"), OPTIONS),
  "a log is opened": async (dir) => {
    await (await openGroups(dir, OPTIONS)).close();
    return () => openGroups(dir, OPTIONS);
  },
  "a log is closed": async (dir) => {
    const { logs } = await filledGroups(dir);
    return () => logs.close();
  },
  "a log's file is compacted": async (dir) => {
    const { logs } = await filledGroups(dir);
    return () => logs.compactFile();
  },
  "a new snapshot replaces another": async (dir) => {
    const files = await SnapshotFiles.open(dir, OPTIONS);
    await make(files, 10n);
    return () => make(files, 11n);
  },
  "the last reader of an older snapshot is closed": async (dir) => {
    const files = await SnapshotFiles.open(dir, OPTIONS);
    const { data } = await make(files, 10n);
    const reader = await files.openRead(fromBinary(SnapshotDescriptorSchema, data).snapshotId);
    await make(files, 11n);
    return () => reader.close();
  },
  "an obsolete snapshot is removed": async (dir) => {
    const files = await SnapshotFiles.open(dir, OPTIONS);
    await make(files, 10n);
    return () => files.removeBefore(11n);
  },
  "a snapshot is offered": async (dir) => (await transferTo(dir)).receive,
  "a snapshot chunk is received": async (dir) => {
    const receiver = await (await transferTo(dir)).receive();
    return () => receiver.write(0, BODY);
  },
  "a snapshot transfer finishes": async (dir) => {
    const receiver = await (await transferTo(dir)).receive();
    await receiver.write(0, BODY);
    return () => receiver.finish();
  },
  "a snapshot is installed": async (dir) => {
    const { files, snapshot, receive } = await transferTo(dir);
    await make(files, 5n);
    const receiver = await receive();
    await receiver.write(0, BODY);
    await receiver.finish();
    return () => files.install(snapshot);
  },
};

const WITH_LMDB: Readonly<Record<string, Prepare>> = {
  "entries are appended": async (dir) => {
    const { log } = await filledGroups(dir);
    return () => log.append(writeOf(entriesOf(21, 30, 1)));
  },
  "a membership is saved": async (dir) => {
    const { log } = await filledGroups(dir);
    return () => log.saveMembership(MEMBERS);
  },
  "a log is compacted": async (dir) => {
    const { log } = await filledGroups(dir);
    return () => log.compact(10n);
  },
  "a group is created": async (dir) => {
    const logs = await openGroups(dir, OPTIONS);
    return () => openGroup(logs, 1n);
  },
  "a group is removed": async (dir) => {
    const { logs } = await filledGroups(dir);
    return () => logs.removeGroup(1n);
  },
  "the file is compacted": async (dir) => {
    const { logs } = await filledGroups(dir);
    return () => logs.compactFile();
  },
  "a group with a deferred write is closed": async (dir) => {
    const { log } = await filledGroups(dir);
    await log.append(writeOf(entriesOf(21, 30, 1)));
    await log.append({ ...writeOf([], 30), mustSync: false });
    return () => log.close();
  },
  "all groups are closed": async (dir) => {
    const { logs, log } = await filledGroups(dir);
    await log.append(writeOf(entriesOf(21, 30, 1)));
    await log.append({ ...writeOf([], 30), mustSync: false });
    return () => logs.close();
  },
  "a membership is rewritten offline": async (dir) => {
    await (await filledGroups(dir)).logs.close();
    const rewrite = await MembershipRewrite.open(dir);
    const plan = { clusterId: "reborn", memberships: new Map([[0n, MEMBERS]]), tombstones: [] };
    return () => rewrite.apply(plan).finally(() => rewrite.close());
  },
};

describe.each([
  { layer: "files", watch: beforeFileOperations satisfies Watch, tasks: WITH_FILES },
  { layer: "lmdb", watch: beforeLmdbOperations satisfies Watch, tasks: WITH_LMDB },
])("operations on $layer", ({ watch, tasks }) => {
  test.each(Object.entries(tasks))("every operation is awaited when %s", async (_name, prepare) => {
    expect(await holdEach(watch, prepare)).not.toEqual([]);
  });
});
