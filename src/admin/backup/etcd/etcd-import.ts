// Verifies and restores snapshots that etcd wrote. A restore converts the snapshot to a backup of the store, and restores that.

import { open, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { SILENT } from "../../../raft/runtime/options.js";
import { StorageFault } from "../../../raft/storage/storage-fault.js";
import { DurableTextFile } from "../../../server/files/durable-text-file.js";
import { rehearsalFile } from "../../../server/process/host-folder.js";
import { writeSnapshot } from "../../../store/kv/disk/kv-snapshot-format.js";
import { crc32 } from "../../../util/checksum.js";
import { messageOf } from "../../../util/thrown.js";
import { BackupError, usage } from "../backup-error.js";
import { BackupFile, BackupWriter } from "../file/backup-file.js";
import { type RestoredMember, requireFreeSpace, withRestoredLog } from "../file/restore-backup.js";
import { buildFolder, emptyTarget } from "../file/target-folder.js";
import type { BackupSummary } from "../file/verify-backup.js";
import type { OnProgress } from "../state-format.js";
import { type StoreContents, storeFormat } from "../store-format.js";
import { BoltFile, hasBoltMagic } from "./bolt-file.js";
import { type EtcdSnapshotDetails, type OnStep, type Survey, surveySnapshot } from "./etcd-survey.js";
import { KeyIndex } from "./key-index.js";
import { EtcdRows } from "./store-rows.js";

export interface EtcdSummary extends BackupSummary<StoreContents> {
  readonly etcd: EtcdSnapshotDetails;
}

export interface EtcdRestoreRequest extends RestoredMember {
  readonly dataDir: string;
  readonly dryRun: boolean;
  /** Marks the folder, so that no client of another cluster switches to it. */
  readonly rehearsal?: boolean;
  /** True if etcd, or a store that was imported from the snapshot, accepted writes after it. */
  readonly outdated: boolean | undefined;
  readonly onProgress: OnProgress;
}

interface OpenSnapshot {
  readonly file: BoltFile;
  readonly index: KeyIndex;
  readonly survey: Survey;
  readonly onStep: OnStep;
}

/** Returns false for the backup of a state machine that uses bbolt itself. @throws BackupError if the file cannot be opened */
export async function isEtcdSnapshot(path: string): Promise<boolean> {
  try {
    await (await BackupFile.open(path)).close();
    return false;
  } catch (error) {
    if (!(error instanceof BackupError) || error.reason !== "backupDamaged") throw error;
    const handle = await open(path, "r");
    return hasBoltMagic(handle).finally(() => handle.close());
  }
}

/** Reads and checks the whole snapshot, with an index in the system's temporary folder. @throws BackupError */
export function verifyEtcdSnapshot(path: string, onProgress: OnProgress): Promise<EtcdSummary> {
  return withSnapshot(path, tmpdir(), onProgress, async ({ survey }) => summaryOf(survey));
}

/** @throws BackupError or StorageFault, leaving the folder unchanged */
export async function restoreEtcdSnapshot(path: string, request: EtcdRestoreRequest): Promise<EtcdSummary> {
  const { onProgress } = request;
  const target = await emptyTarget(request.dataDir);
  if (request.dryRun) return requireImportable(path, await verifyEtcdSnapshot(path, onProgress));
  await requireKnownAge(path, request);
  return buildFolder(target, async (folder) => {
    const converted = join(folder, "converted");
    const summary = await withSnapshot(path, folder, onProgress, async (snapshot) => {
      const checked = requireImportable(path, summaryOf(snapshot.survey));
      await convert(snapshot, converted);
      return checked;
    });
    const backup = await BackupFile.open(converted);
    try {
      const member = { ...request, losesWrites: request.outdated === true };
      await requireFreeSpace(folder, backup.info.sizeBytes, member);
      await withRestoredLog(folder, member, (restoreGroup) =>
        restoreGroup(0n, backup, storeFormat(), onProgress),
      );
    } finally {
      await backup.close();
    }
    await rm(converted);
    if (request.rehearsal === true)
      await new DurableTextFile(rehearsalFile(folder), SILENT).write(summary.info.clusterId);
    return summary;
  });
}

/** Only a running etcd writes a file with a checksum, so clients may have seen later revisions. */
async function requireKnownAge(path: string, request: EtcdRestoreRequest): Promise<void> {
  if (typeof request.outdated === "boolean" || request.rehearsal === true) return;
  const file = await BoltFile.open(path);
  await file.close();
  if (!file.hasChecksum) return;
  throw usage(
    "a running etcd has saved this snapshot. If any client reached etcd afterwards, pass --outdated (outdated: true), which ends all " +
      "watches and leases. Otherwise pass --no-outdated (outdated: false), which continues its revisions",
  );
}

/** @param scratch the folder for the index */
async function withSnapshot<T>(
  path: string,
  scratch: string,
  onProgress: OnProgress,
  work: (snapshot: OpenSnapshot) => Promise<T>,
): Promise<T> {
  const file = await BoltFile.open(path);
  const onStep: OnStep = (step) => (doneBytes) =>
    onProgress({ step, doneBytes: BigInt(doneBytes), totalBytes: BigInt(file.size) });
  let index: KeyIndex | undefined;
  try {
    index = await KeyIndex.create(scratch);
    return await work({ file, index, survey: await surveySnapshot(file, index, onStep), onStep });
  } catch (error) {
    // The errors of LMDB and of the file system have a code.
    if (!(error instanceof Error && "code" in error) || error instanceof StorageFault) throw error;
    throw new BackupError(
      "backupUnwritable",
      `${path} cannot be processed in ${scratch}: ${messageOf(error)}; check the free space and permissions there`,
    );
  } finally {
    await index?.close();
    // This error replaces any other, because a file that changes also appears damaged.
    await file.requireUnchanged().finally(() => file.close());
  }
}

async function convert({ file, index, survey, onStep }: OpenSnapshot, path: string): Promise<void> {
  const handle = await open(path, "w", 0o600);
  const rows = new EtcdRows(file, index, survey);
  try {
    const writer = new BackupWriter(handle);
    const onProgress = onStep("converted");
    let size = 0;
    let checksum = 0;
    await writeSnapshot(rows, 0n, async (chunk) => {
      if (chunk.length === 0) return;
      checksum = crc32(chunk, checksum);
      size = await writer.write(chunk);
      onProgress(Math.round(rows.progress * file.size));
    });
    await writer.finish({ ...survey.info, sizeBytes: BigInt(size), checksum });
  } finally {
    rows.release();
    await handle.close();
  }
}

function summaryOf({ info, details, revision, keys }: Survey): EtcdSummary {
  return { info, contents: { revision, keys: BigInt(keys), sessions: 0n }, etcd: details };
}

function requireImportable(path: string, summary: EtcdSummary): EtcdSummary {
  const { obstacles, notes } = summary.etcd;
  if (obstacles.length === 0) return summary;
  const lines = [
    `${path} has data that cannot be carried over; change it in etcd, and save a new snapshot:`,
    ...obstacles.map((obstacle) => `  ${obstacle}`),
    ...notes.map((note) => `note: ${note}`),
  ];
  throw new BackupError("notImportable", lines.join("\n"));
}
