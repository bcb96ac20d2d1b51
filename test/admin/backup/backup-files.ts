// Backups of a few keys, for tests that have no cluster.

import { open } from "node:fs/promises";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import type { RestoreOptions } from "../../../src/admin/backup/backups.js";
import { BackupWriter } from "../../../src/admin/backup/file/backup-file.js";
import { type SnapshotInfo, SnapshotInfoSchema } from "../../../src/gen/raftnode/admin_pb.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { crc32 } from "../../../src/util/checksum.js";
import { allowCommand, applyAll, setCommand, snapshotBytes } from "../../store/kv/support.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

export const KEYS = 5;
export const INDEX = 10n;
export const TERM = 3n;

/** Shared by all tests, because building it takes longer than most of them run. */
let body: Promise<Buffer> | undefined;

function usualBody(): Promise<Buffer> {
  body ??= newBody();
  return body;
}

async function newBody(): Promise<Buffer> {
  const folder = temporaryFolder();
  const machine = await KvStateMachine.open({ dir: join(folder, "kv") });
  await applyAll(machine, [
    // Matches the store of a cluster whose nodes all support the newest commands.
    allowCommand(INDEX - BigInt(KEYS)),
    ...Array.from({ length: KEYS }, (_, at) =>
      setCommand(INDEX - BigInt(KEYS - 1 - at), `key-${at}`, `v${at}`),
    ),
  ]);
  const bytes = await snapshotBytes(machine);
  await machine.close();
  return bytes;
}

/** Writes a backup of a few keys, as `snapshot save` would. The arguments override its description and body. */
export async function newBackup(
  described: Partial<SnapshotInfo> = {},
  otherBody?: Buffer,
): Promise<{ readonly folder: string; readonly file: string }> {
  const bytes = otherBody ?? (await usualBody());
  const folder = temporaryFolder();
  const file = join(folder, "backup");
  const handle = await open(file, "w");
  const writer = new BackupWriter(handle);
  await writer.write(bytes.subarray(0, 50));
  await writer.write(bytes.subarray(50));
  const sizeBytes = BigInt(bytes.length);
  const info = {
    index: INDEX,
    term: TERM,
    sizeBytes,
    checksum: crc32(bytes),
    clusterId: "old",
    ...described,
  };
  await writer.finish(create(SnapshotInfoSchema, info));
  await handle.close();
  return { folder, file };
}

export function restoreOptions(dataDir: string, more: Partial<RestoreOptions> = {}): RestoreOptions {
  return {
    dataDir,
    id: 1n,
    clusterId: "new",
    members: new Map([[1n, "127.0.0.1:1"]]),
    ...more,
  };
}
