// Takes backups continuously while the cluster runs, and restores one into a new cluster when the old one is lost. Uses the code
// of `raft-node snapshot`, without real files.

import { type RestoredMember, withRestoredLog } from "../../../src/admin/backup/file/restore-backup.js";
import { storeFormat } from "../../../src/admin/backup/store-format.js";
import type { SnapshotInfo } from "../../../src/gen/raftnode/admin_pb.js";
import type { KvStoreState } from "../../../src/gen/records/store_pb.js";
import type { EntryId } from "../../../src/raft/core/log/raft-log.js";
import { SnapshotDownloads } from "../../../src/server/services/snapshot-download.js";
import { readSnapshot } from "../../../src/store/kv/disk/kv-snapshot-format.js";
import { NEWEST_COMMAND_FORMAT } from "../../../src/store/kv/kv-formats.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import type { Random } from "../../../src/testing/time/random.js";
import { type CallWorld, callHost } from "./calls.js";
import type { Host, Up } from "./host.js";
import type { Observation, Run } from "./observation.js";
import { digestAt, digestOf } from "./state-digest.js";

const TIMEOUT_MS = 5_000;

interface SavedStore {
  readonly info: SnapshotInfo;
  readonly pieces: readonly Uint8Array[];
  readonly state: KvStoreState;
}

export interface Backup extends SavedStore {
  /** Reports to the invariants of the backed-up cluster, which know its state. */
  readonly observe: (observation: Observation) => void;
}

/** State that outlives a cluster. */
export class ClusterLineage {
  readonly backups: Backup[] = [];
  /** Values that clients rely on to be unique. */
  readonly issued = new Set<string>();
  clusters = 0;
  /** The highest index and term of a command in any cluster so far. */
  reached: EntryId = { index: 0n, term: 0n };
}

export interface BackupWorld extends CallWorld {
  readonly hosts: () => readonly Host[];
  readonly observe: (observation: Observation) => void;
  readonly count: (what: string) => void;
  readonly acknowledgedRevision: () => bigint;
}

export class BackupClient {
  #stopped = false;

  constructor(
    private readonly world: BackupWorld,
    private readonly lineage: ClusterLineage,
    private readonly random: Random,
  ) {}

  stop(): void {
    this.#stopped = true;
  }

  async work(): Promise<void> {
    const { scheduler, hosts } = this.world;
    while (!this.#stopped) {
      await scheduler.sleep(this.random.between(500, 5_000));
      const running = hosts().filter(({ state }) => state === "up");
      if (running.length > 0 && !this.#stopped) await this.#save(this.random.pick(running));
    }
  }

  async #save(host: Host): Promise<void> {
    const { observe, count, violated, acknowledgedRevision } = this.world;
    const { backups } = this.lineage;
    const least = acknowledgedRevision();
    const response = await callHost(this.world, this.random, host, TIMEOUT_MS, save);
    count(response.kind === "ok" ? "backup" : "backup lost");
    if (response.kind !== "ok") return;
    const { revision, commandFormat } = response.value.state;
    if (revision < least) {
      const what = `node ${host.id} returned a backup of revision ${revision}, after ${least} was acknowledged`;
      violated("backups contain all acknowledged writes", what);
    }
    // A store that earlier versions may write to has weaker guarantees.
    if (commandFormat === NEWEST_COMMAND_FORMAT) backups.push({ ...response.value, observe });
  }
}

async function save({ node, clock }: Up): Promise<SavedStore> {
  await node.readIndex({ deadlineMs: TIMEOUT_MS });
  const pieces: Uint8Array[] = [];
  let info: SnapshotInfo | undefined;
  const parts = new SnapshotDownloads(node, clock).download(true, new AbortController().signal);
  for await (const { part } of parts) {
    if (part.case === "snapshot") info = part.value;
    else if (part.case === "chunk") pieces.push(part.value.data);
  }
  let state: KvStoreState | undefined;
  // Reads to the end, where an incomplete snapshot is detected.
  for await (const part of readSnapshot(inPieces(pieces))) if (part.kind === "header") state = part.state;
  if (info === undefined || state === undefined) throw new Error("the backup is empty");
  return { info, pieces, state };
}

/** Creates the folder of a member of a new cluster. The caller closes the returned store. */
export async function restore(
  dir: string,
  member: RestoredMember,
  { info, pieces }: Backup,
): Promise<KvStateMachine> {
  const body = { path: "backup", info, body: () => inPieces(pieces) };
  await withRestoredLog(dir, member, (restoreGroup) => restoreGroup(0n, body, storeFormat(), () => {}));
  return KvStateMachine.open({ dir: `${dir}/kv` });
}

/** A store that has just jumped must equal the backed-up one, except for the revision and the lease checkpoints. */
export function checkJumped(run: Run, machine: KvStateMachine, { info, state, observe }: Backup): void {
  const digest = digestOf(machine, digestAt(machine, machine.revision), state.revision);
  observe({ type: "restoredStateIs", run, appliedIndex: info.index, digest });
}

async function* inPieces(pieces: readonly Uint8Array[]): AsyncGenerator<Uint8Array> {
  yield* pieces;
}
