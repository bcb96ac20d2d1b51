// The store's backup format. It verifies every record, and builds the files of a restored store.

import { join } from "node:path";
import { StorageFault } from "../../raft/storage/storage-fault.js";
import {
  isIndexOfState,
  KvSnapshotInvalid,
  KvSnapshotTooNew,
  readSnapshot,
} from "../../store/kv/disk/kv-snapshot-format.js";
import { KvStateMachine } from "../../store/kv/kv-state-machine.js";
import { crc32 } from "../../util/checksum.js";
import { damagedBackup, unreadableBackup } from "./backup-error.js";
import type { BackupBody, StateFormat } from "./state-format.js";

/** A summary of the contents of a backup of the built-in store. */
export interface StoreContents {
  readonly revision: bigint;
  readonly keys: bigint;
  /** The number of clients whose last writes are remembered, so that they are applied only once. */
  readonly sessions: bigint;
}

/** The store's first frame begins with its kind, the length of its payload, and the payload's CRC-32. */
const HEADER_KIND = 1;
const FRAME_HEAD_BYTES = 9;

export function storeFormat(): StateFormat<StoreContents> {
  return {
    describe: async (backup) => {
      if (!(await isBackupOfStore(backup))) return undefined;
      return withBackupErrors(backup, async () => {
        for await (const part of readSnapshot(backup.body())) {
          if (part.kind !== "header") continue;
          const { revision, recordCount, sessionCount } = part.state;
          return { revision, keys: recordCount, sessions: sessionCount };
        }
        return undefined;
      });
    },
    verify: (backup, onProgress) =>
      withBackupErrors(backup, async () => {
        const { index } = backup.info;
        for await (const part of readSnapshot(backup.body(onProgress))) {
          if (part.kind !== "header" || isIndexOfState(index, part.state.appliedIndex)) continue;
          const problem = `its state is at entry ${part.state.appliedIndex}, but its description says ${index}`;
          throw damagedBackup(backup.path, problem);
        }
      }),
    writeState: async (dataDir, index, body) => {
      const store = await KvStateMachine.open({ dir: join(dataDir, "kv") });
      await store.restore(index, body).finally(() => store.close());
    },
  };
}

/** A store whose header is damaged is not recognized, but then the checksum of the whole body fails. */
export async function isBackupOfStore(backup: BackupBody): Promise<boolean> {
  let frame: { remaining: number; readonly checksum: number } | undefined;
  let checksum = 0;
  for await (const chunk of backup.body()) {
    let payload = chunk;
    if (frame === undefined) {
      if (chunk.length < FRAME_HEAD_BYTES || chunk[0] !== HEADER_KIND) return false;
      const head = Buffer.from(chunk.subarray(0, FRAME_HEAD_BYTES));
      frame = { remaining: head.readUInt32BE(1), checksum: head.readUInt32BE(5) };
      if (frame.remaining === 0 || frame.remaining > backup.info.sizeBytes) return false;
      payload = chunk.subarray(FRAME_HEAD_BYTES);
    }
    checksum = crc32(payload.subarray(0, frame.remaining), checksum);
    frame.remaining -= payload.length;
    if (frame.remaining <= 0) return checksum === frame.checksum;
  }
  return false;
}

async function withBackupErrors<T>({ path }: BackupBody, read: () => Promise<T>): Promise<T> {
  try {
    return await read();
  } catch (error) {
    if (error instanceof KvSnapshotTooNew) {
      throw unreadableBackup(`${path}: ${error.message}; use a newer version`);
    }
    if (error instanceof KvSnapshotInvalid || error instanceof StorageFault) {
      throw damagedBackup(path, error.message);
    }
    throw error;
  }
}
