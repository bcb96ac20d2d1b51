// Reads a state and the commands that follow it from a backup or a data folder, without changing either.

import { existsSync } from "node:fs";
import { cp, readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import { BackupFile } from "../../admin/backup/file/backup-file.js";
import { withUnpacked } from "../../admin/backup/file/stored-forms.js";
import type { Machine } from "../../database/machine.js";
import { type OpenMachineOptions, openMachine } from "../../database/open-machine.js";
import { MACHINE_FILE } from "../../database/state/record-store.js";
import type { TypedStateMachine } from "../../database/typed-state-machine.js";
import { EntryType } from "../../gen/eraftpb_pb.js";
import type { GroupId, LogIndex } from "../../raft/core/types.js";
import { SILENT } from "../../raft/runtime/options.js";
import type { Command } from "../../raft/runtime/ports/state-machine.js";
import { machineChunks } from "../../raft/runtime/receipts/receipt-section.js";
import { statePosition } from "../../raft/runtime/snapshots/state-position.js";
import { withTime } from "../../raft/runtime/time/stamp.js";
import { COMPLETE } from "../../raft/storage/snapshots/snapshot-file.js";
import { LogInspector } from "../../raft/storage/tools/inspect-log.js";
import { SkipRecords } from "../../server/group/poison/skip-records.js";
import { groupFolder } from "../../server/process/host-folder.js";
import { isDesktopFile } from "../../util/desktop-files.js";
import { copyOf } from "../command-copy.js";

export interface StoredReplica {
  /** Loads the oldest state from which the log continues, using an empty folder. */
  open(machine: Machine, options: OpenMachineOptions & { readonly dir: string }): Promise<TypedStateMachine>;
  commandsAfter(index: LogIndex): Iterable<Command>;
}

export async function withStoredReplica<T>(
  path: string,
  group: GroupId,
  work: (stored: StoredReplica) => Promise<T>,
): Promise<T> {
  if (!(await stat(path)).isDirectory()) {
    return withUnpacked(
      path,
      () => {},
      (file) => work({ open: fromSnapshot(file), commandsAfter: () => [] }),
    );
  }
  const log = await LogInspector.open(path, { group });
  try {
    if (log.holderPid !== undefined)
      throw new Error(`process ${log.holderPid} is using ${path}: stop the node, or replay a backup`);
    if (log.problems[0] !== undefined) throw damaged(log, log.problems[0].problem);
    const folder = groupFolder(path, group);
    const skips = await SkipRecords.open(folder, SILENT);
    return await work({
      open: await oldestState(folder, log),
      commandsAfter: (index) => commandsAfter(index, log, skips),
    });
  } finally {
    await log.close();
  }
}

async function oldestState(folder: string, log: LogInspector): Promise<StoredReplica["open"]> {
  const boundary = log.records.boundary?.index ?? 0n;
  const { lastIndex = 0n, snapshot: installedSnapshot } = log.records;
  const blank = statePosition({
    appliedIndex: 0n,
    boundary,
    lastIndex,
    snapshotIndex: 0n,
    installedSnapshot,
  });
  if (boundary === 0n || blank === "beforeBootstrap") return openMachine;
  const snapshot = (await listSnapshots(join(folder, "snapshots"))).find(
    ({ info }) => info.index >= boundary,
  );
  if (snapshot !== undefined) return fromSnapshot(snapshot.path);
  const file = join(folder, "state", MACHINE_FILE);
  return async (machine, options) => {
    if (existsSync(file)) await cp(file, join(options.dir, MACHINE_FILE));
    const replica = await openMachine(machine, options);
    if (replica.appliedIndex >= boundary) return replica;
    await replica.close();
    throw new Error(
      `the log begins after index ${boundary}, and ${folder} has no state of this machine that reaches it: replay a backup`,
    );
  };
}

/** Returns the oldest first. */
async function listSnapshots(dir: string): Promise<Pick<BackupFile, "path" | "info">[]> {
  const files: BackupFile[] = [];
  for (const name of existsSync(dir) ? await readdir(dir) : []) {
    if (!name.endsWith(COMPLETE) || isDesktopFile(name)) continue;
    const file = await BackupFile.open(join(dir, name));
    await file.close();
    files.push(file);
  }
  return files.sort((a, b) => Number(a.info.index - b.info.index));
}

function fromSnapshot(path: string): StoredReplica["open"] {
  return async (machine, options) => {
    const replica = await openMachine(machine, options);
    try {
      const file = await BackupFile.open(path);
      await replica.restore(file.info.index, machineChunks(file.body())).finally(() => file.close());
      return replica;
    } catch (error) {
      await replica.close();
      throw error;
    }
  };
}

/** Includes the entries beyond the commit index on disk, which lags behind. They are valid input even if they never commit. */
function* commandsAfter(index: LogIndex, log: LogInspector, skips: SkipRecords): Generator<Command> {
  for (const item of log.items({ from: index + 1n })) {
    if (item.kind === "damage") throw damaged(log, item.problem);
    const { entry, standing } = item;
    const isCommand = entry.entryType === EntryType.EntryNormal && entry.data.length > 0;
    if (isCommand && standing !== "leftover" && !skips.all.has(entry.index)) yield copyOf(withTime(entry));
  }
}

function damaged(log: LogInspector, problem: string): Error {
  return new Error(`${log.path} is damaged (${problem}): replay the folder of another node`);
}
