// Makes the data folder of one member of a new cluster out of a backup, with nothing running: exactly what a node has that
// was sent the backup as a snapshot. Every member begins from the same backup, at the same place of the log.

import { mkdir, readdir, realpath, rename, rmdir, stat } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { create } from "@bufbuild/protobuf";
import { newConfState, newHardState } from "../../core/messages.js";
import type { NodeId } from "../../core/types.js";
import { SnapshotMetadataSchema } from "../../gen/eraftpb_pb.js";
import { MembershipRecordSchema } from "../../gen/records_pb.js";
import { bootstrapIdOf } from "../../node/membership/bootstrap-id.js";
import { bodyForNewStore } from "../../placement/kv/disk/kv-snapshot-format.js";
import { KvStateMachine } from "../../placement/kv/kv-state-machine.js";
import { LmdbStorage } from "../../storage/lmdb-storage.js";
import { SnapshotFiles } from "../../storage/snapshots/snapshot-files.js";
import { freeSpaceIn } from "../../storage/space-guard.js";
import { makeFolderDurable, syncFolder } from "../../storage/storage-files.js";
import { messageOf } from "../../util/thrown.js";
import { CommandError, ExitStatus } from "../exit-status.js";
import { BackupFile } from "./backup-file.js";
import { writeExclusively } from "./exclusive-write.js";
import { type BackupContents, verifyBackup } from "./verify-backup.js";

/** One member of the new cluster. */
export interface RestoredMember {
  readonly nodeId: NodeId;
  readonly clusterId: string;
  /** Voters, all restored from the same file with the same list. */
  readonly members: ReadonlyMap<NodeId, string>;
  /** How often the store was restored since the backup was made; the same for all members. Default 0. */
  readonly restoredBefore?: number | undefined;
}

export interface RestoreRequest extends RestoredMember {
  readonly file: string;
  /** Must not exist, or be empty. */
  readonly folder: string;
  /** The cluster that the backup is of is gone for good: the new one may have its id. */
  readonly reuseClusterId: boolean;
}

/** The body as a snapshot, the state that is made of it, and room for pages that are not full. */
const SPACE_PER_BACKUP_BYTE = 3n;

/** @throws CommandError, StorageFault; the folder is as it was */
export async function restoreBackup(
  request: RestoreRequest,
  progress: (what: string, doneBytes: number, ofBytes: bigint) => void,
): Promise<BackupContents> {
  // A link stays one: it may lead to the disk that the data is to be on.
  const folder = await realpath(request.folder).catch(() => resolve(request.folder));
  await requireEmptyFolder(folder);
  requireMember(request);
  const backup = await BackupFile.open(request.file);
  try {
    requireOtherCluster(request, backup.info.clusterId);
    await makeFolderDurable(dirname(folder));
    const building = `${folder}.restoring`;
    return await writeExclusively(building, async () => {
      // Another command may just have ended.
      await requireEmptyFolder(folder);
      const contents = await verifyBackup(request.file, (done, of) => progress("checked", done, of));
      await mkdir(building, { mode: await modeFor(folder) });
      await requireFreeSpace(building, backup.info.sizeBytes);
      await fillFolder(building, request, backup, progress);
      await moveIntoPlace(building, folder);
      return contents;
    });
  } finally {
    await backup.close();
  }
}

/** Writes all that the member begins with. */
export async function fillFolder(
  folder: string,
  { nodeId, clusterId, members, restoredBefore }: RestoredMember,
  backup: Pick<BackupFile, "info" | "body">,
  progress: (what: string, doneBytes: number, ofBytes: bigint) => void = () => {},
): Promise<void> {
  const { index, term, sizeBytes, checksum } = backup.info;
  const newBody = (what: string) =>
    bodyForNewStore(
      backup.body((done) => progress(what, done, sizeBytes)),
      restoredBefore,
    );
  const confState = newConfState({ voters: [...members.keys()] });
  const addresses = [...members].map(([id, address]) => ({ id, address }));
  const bootstrapId = bootstrapIdOf(confState, `backup ${index} ${term} ${checksum} ${restoredBefore ?? 0}`);
  const snapshots = await SnapshotFiles.open(join(folder, "snapshots"));
  const snapshot = await snapshots.create(
    create(SnapshotMetadataSchema, { index, term, confState }),
    create(MembershipRecordSchema, { confState, index, addresses, bootstrapId }),
    async (sink) => {
      for await (const piece of newBody("copied")) await sink(piece);
    },
  );
  const log = await LmdbStorage.open({ dir: join(folder, "log"), clusterId, nodeId, snapshots });
  try {
    const hardState = newHardState(term, 0n, index);
    await log.append({ snapshot, entries: [], hardState, mustSync: true });
  } finally {
    await log.close();
  }
  const store = await KvStateMachine.open({ dir: join(folder, "kv") });
  try {
    await store.restore(index, newBody("restored"));
  } finally {
    await store.close();
  }
}

/** The new folder takes the place of an empty one: it must be open to no more users than that. */
async function modeFor(folder: string): Promise<number> {
  try {
    return ((await stat(folder)).mode & 0o777) | 0o700;
  } catch (error) {
    if (codeOf(error) === "ENOENT") return 0o777;
    throw error;
  }
}

async function moveIntoPlace(building: string, folder: string): Promise<void> {
  // An empty folder in its place would be in the way on some systems.
  await rmdir(folder).catch((error: unknown) => {
    if (codeOf(error) !== "ENOENT") throw error;
  });
  await rename(building, folder);
  await syncFolder(dirname(folder));
}

async function requireEmptyFolder(folder: string): Promise<void> {
  let names: string[];
  try {
    names = await readdir(folder);
  } catch (error) {
    if (codeOf(error) === "ENOENT") return;
    throw new CommandError(
      ExitStatus.failed,
      `the data folder cannot be used: ${messageOf(error)}`,
      "folderUnusable",
    );
  }
  if (await isMountPoint(folder)) {
    throw new CommandError(
      ExitStatus.failed,
      `${folder} is a mount point, which a restore cannot replace: give a folder in it, such as --data ${join(folder, "data")}, also when you start the node; nothing was changed`,
      names.length === 0 ? "folderUnusable" : "folderNotEmpty",
    );
  }
  if (names.length === 0) return;
  throw new CommandError(
    ExitStatus.failed,
    `${folder} is not empty: a node is only restored into a new folder; nothing was changed`,
    "folderNotEmpty",
  );
}

/** The new folder is built beside the old one and renamed, which only works within one file system. */
async function isMountPoint(folder: string): Promise<boolean> {
  const [own, parent] = await Promise.all([stat(folder), stat(dirname(folder))]);
  return own.dev !== parent.dev;
}

function requireMember({ nodeId, members }: RestoreRequest): void {
  if (members.has(nodeId)) return;
  throw new CommandError(
    ExitStatus.usage,
    `--members names ${[...members.keys()].join(", ")} but not this node, ${nodeId}`,
  );
}

function requireOtherCluster({ clusterId, reuseClusterId }: RestoreRequest, before: string): void {
  if (clusterId !== before || reuseClusterId) return;
  throw new CommandError(
    ExitStatus.usage,
    `the backup is of cluster ${before} itself: nodes of it that still run would mix with the restored ones; choose another --cluster-id, or give --reuse-cluster-id if all of them are gone for good`,
  );
}

async function requireFreeSpace(folder: string, sizeBytes: bigint): Promise<void> {
  const free = await freeSpaceIn(folder);
  const needed = sizeBytes * SPACE_PER_BACKUP_BYTE;
  if (free >= Number(needed)) return;
  throw new CommandError(
    ExitStatus.failed,
    `there are ${free} bytes free, and ${needed} are needed: free some space, or choose another disk`,
    "noSpace",
  );
}

function codeOf(error: unknown): unknown {
  return error instanceof Error && "code" in error ? error.code : undefined;
}
