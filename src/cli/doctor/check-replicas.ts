// Checks the replicas of a stopped node with the code that a start uses: their logs, their states, and whether these fit together.

import { readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import { countOf, type Finding, ok, problem, warning } from "../../admin/diagnosis/finding.js";
import { PROGRAM_FILE } from "../../database/program/required-program.js";
import { verifyMachineFile } from "../../database/state/lmdb-record-store.js";
import { MACHINE_FILE } from "../../database/state/record-store.js";
import type { GroupId, LogIndex } from "../../raft/core/types.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { fromRecord, wasRemoved } from "../../raft/runtime/membership/membership.js";
import { SILENT } from "../../raft/runtime/options.js";
import type { StateOwner } from "../../raft/runtime/ports/machine-hooks.js";
import { type StatePosition, statePosition } from "../../raft/runtime/snapshots/state-position.js";
import { isClaim, SQLITE_LOCK_FILE } from "../../raft/storage/folder-lock.js";
import { loadLogFile } from "../../raft/storage/log/loading/load-log.js";
import type { LoadedLog } from "../../raft/storage/log/loading/loaded-log.js";
import type { LogIdentity } from "../../raft/storage/log/records/record-values.js";
import { StorageFault } from "../../raft/storage/storage-fault.js";
import { LOG_FILE } from "../../raft/storage/storage-files.js";
import { openDivergenceFile } from "../../server/group/divergence-file.js";
import { requireOwnState } from "../../server/group/state-owner.js";
import { groupFolder, logFolder } from "../../server/process/host-folder.js";
import { checkStoreFile } from "../../store/kv/disk/kv-store-check.js";
import { isDesktopFile } from "../../util/desktop-files.js";
import { faultFinding } from "./fault-finding.js";

export interface CheckedFolder {
  readonly folder: string;
  /** Undefined if the log cannot be read. */
  readonly identity: LogIdentity | undefined;
  /** Whether damage of the log has been reported already. */
  readonly isLogDamaged: boolean;
  /** The index of each group's newest intact snapshot. */
  readonly snapshotIndexes: ReadonlyMap<GroupId, LogIndex>;
}

interface StateFile {
  readonly path: string;
  readonly appliedIndex: LogIndex;
  readonly owner: StateOwner | undefined;
  readonly contents: string;
}

/** The folders beside those of states. */
const RESERVED = ["log", "snapshots", "groups"];

/** Reports group 0 in full. The other groups are summarized, apart from their problems. */
export async function checkReplicas(checked: CheckedFolder): Promise<Finding[]> {
  const { folder, identity, isLogDamaged } = checked;
  const findings: Finding[] = [];
  const logs = new Map<GroupId, LoadedLog | undefined>([[0n, undefined]]);
  try {
    for (const [id, log] of (await loadLogFile(join(logFolder(folder), LOG_FILE))).groups) {
      if (log instanceof StorageFault && !isLogDamaged) findings.push(faultFinding("log", folder, log));
      logs.set(id, log instanceof StorageFault ? undefined : log);
    }
  } catch (error) {
    if (!isLogDamaged) findings.push(faultFinding("log", folder, error));
  }
  const only = logs.size === 1 ? logs.get(0n) : undefined;
  if (
    only !== undefined &&
    identity !== undefined &&
    wasRemoved(fromRecord(only.membership), identity.nodeId)
  ) {
    const says = `node ${identity.nodeId} was removed at index ${only.membership.index}, so it does not start`;
    findings.push(problem("members", folder, says, remedy("removed", identity.nodeId)));
  }
  // A node with other groups need not have group 0.
  if (logs.size > 1 && logs.get(0n)?.extent.last === 0n) logs.delete(0n);
  let sound = 0;
  for (const [id, log] of logs) {
    const found = await checkReplica(checked, id, log);
    const complaints = found.filter(({ severity }) => severity !== "ok");
    if (id === 0n) findings.push(...found);
    else findings.push(...complaints.map((one) => ({ ...one, says: `group ${id}: ${one.says}` })));
    if (id !== 0n && complaints.length === 0) sound += 1;
  }
  if (sound === 0) return findings;
  return [
    ...findings,
    ok(
      "state",
      folder,
      `${countOf(sound, "group")} with a state that fits the log, as far as it can be read`,
    ),
  ];
}

async function checkReplica(
  checked: CheckedFolder,
  id: GroupId,
  log: LoadedLog | undefined,
): Promise<Finding[]> {
  const { folder, identity } = checked;
  const dir = groupFolder(folder, id);
  const findings: Finding[] = [];
  try {
    const divergence = (await openDivergenceFile(dir, SILENT)).initial;
    if (divergence?.forked === true) {
      const says = `it has committed another entry than its leader at index ${divergence.index}`;
      findings.push(problem("state", folder, says, remedy("forked", identity?.nodeId)));
    } else if (divergence !== undefined) {
      const says = `it differed from the majority at index ${divergence.index}, and can be rebuilt once the node runs`;
      findings.push(
        problem("state", folder, says, remedy("diverged", identity?.nodeId, id === 0n ? undefined : id)),
      );
    }
    const state = await readState(dir);
    if (state === undefined) return [...findings, await checkMissingState(checked, id, log)];
    const { path, appliedIndex, owner, contents } = state;
    if (identity !== undefined)
      await requireOwnState(folder, path, owner, { clusterId: identity.clusterId, groupId: id });
    findings.push(
      ok("state", folder, `${contents} as of index ${appliedIndex}; all pages and checksums are correct`),
    );
    return log === undefined ? findings : [...findings, ...checkPosition(checked, id, log, appliedIndex)];
  } catch (error) {
    return [...findings, faultFinding("state", folder, error)];
  }
}

/** Finds the file of the store or of a durable machine, whose folder may have any name. @throws StorageFault */
async function readState(dir: string): Promise<StateFile | undefined> {
  const store = join(dir, "kv", "state.mdb");
  if (await exists(store)) {
    const { appliedIndex, owner, recordCount } = (await checkStoreFile(store)).state;
    return { path: store, appliedIndex, owner, contents: `${recordCount} keys` };
  }
  const names = await readdir(dir).catch((): string[] => []);
  // A copy that was moved aside is not the state.
  const candidates = names.includes("state") ? ["state"] : names.filter((name) => !RESERVED.includes(name));
  for (const name of candidates) {
    const path = join(dir, name, MACHINE_FILE);
    if (await exists(path)) return { path, ...(await verifyMachineFile(path)), contents: "tables" };
  }
  return undefined;
}

function positionOf(
  { snapshotIndexes }: CheckedFolder,
  id: GroupId,
  log: LoadedLog,
  appliedIndex: LogIndex,
): StatePosition {
  const { boundary, last } = log.extent;
  const snapshotIndex = snapshotIndexes.get(id) ?? 0n;
  return statePosition({
    appliedIndex,
    boundary: boundary.index,
    lastIndex: last,
    snapshotIndex,
    installedSnapshot: log.snapshot,
  });
}

function checkPosition(
  checked: CheckedFolder,
  id: GroupId,
  log: LoadedLog,
  appliedIndex: LogIndex,
): Finding[] {
  const { boundary, last } = log.extent;
  const position = positionOf(checked, id, log, appliedIndex);
  if (position === "lost") {
    const says = `the state ends at ${appliedIndex}, but the log begins after ${boundary.index} and no snapshot covers the gap`;
    return [problem("state", checked.folder, says, remedy("fetchState"))];
  }
  if (position !== "beyondLog") return [];
  const says = `the state contains ${appliedIndex}, but the log ends at ${last}: the files of two nodes are mixed, or the log has lost its end`;
  return [problem("state", checked.folder, says, remedy("damagedFolder"))];
}

/** Checks whether the node can rebuild its missing state from the newest snapshot and the log. */
async function checkMissingState(
  checked: CheckedFolder,
  id: GroupId,
  log: LoadedLog | undefined,
): Promise<Finding> {
  const { folder } = checked;
  const dir = groupFolder(folder, id);
  const names = await readdir(join(dir, "state")).catch((): string[] => []);
  const isLock = (name: string): boolean => isClaim(name) || name === SQLITE_LOCK_FILE;
  if (names.some((name) => name !== PROGRAM_FILE && !isDesktopFile(name) && !isLock(name)))
    return ok("state", folder, "only the program that writes it can read it");
  if (log === undefined || positionOf(checked, id, log, 0n) !== "lost")
    return ok("state", folder, "there is none yet: it will be built from the log");
  const lost = `it is missing and cannot be rebuilt: the log begins after ${log.extent.boundary.index}, and no snapshot covers the earlier entries`;
  if (await exists(join(dir, "kv"))) return problem("state", folder, lost, remedy("fetchState"));
  return warning("state", folder, `${lost}, unless another program keeps it elsewhere`, remedy("fetchState"));
}

async function exists(path: string): Promise<boolean> {
  return stat(path).then(
    () => true,
    () => false,
  );
}
