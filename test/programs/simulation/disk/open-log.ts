// Replaces src/raft/storage/log/loading/open-log.ts. The log is on a simulated disk, and is verified like a real one.

import {
  initialRecords,
  type LoadedFile,
  loadLogFile,
} from "../../../../src/raft/storage/log/loading/load-log.js";
import type { LogFolder } from "../../../../src/raft/storage/log/loading/open-log.js";
import { formatRecord } from "../../../../src/raft/storage/log/records/inventory.js";
import { RECORD_KEYS } from "../../../../src/raft/storage/log/records/keys.js";
import { sealRecord } from "../../../../src/raft/storage/log/records/record-codec.js";
import type { LogIdentity } from "../../../../src/raft/storage/log/records/record-values.js";
import { blankLog, diskOf } from "./disk.js";
import { LogEnvironment } from "./environment.js";

interface OpenedLog {
  readonly identity: LogIdentity;
  readonly environment: LogEnvironment;
  readonly lock: { serve(): void; release(): Promise<void> };
  readonly loaded: LoadedFile;
}

export async function openLogFolder({ dir, clusterId, nodeId }: LogFolder): Promise<OpenedLog> {
  const identity = { clusterId, nodeId };
  const file = `${dir}/raft.mdb`;
  const disk = diskOf(dir);
  if (disk.log === undefined) {
    const log = blankLog();
    log.records.set(RECORD_KEYS.format, formatRecord(1n));
    for (const [key, payload] of initialRecords(identity)) log.records.set(key, sealRecord(key, payload));
    await disk.write("a new log", () => {
      disk.log = log;
    });
  }
  const loaded = await loadLogFile(file, identity);
  const environment = new LogEnvironment(file, disk, disk.log ?? blankLog());
  return { identity, environment, lock: { serve: () => {}, release: async () => {} }, loaded };
}
