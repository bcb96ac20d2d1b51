// Replaces src/raft/storage/lmdb/lmdb-verify.ts and the file that it reads. Visits the records on a simulated disk, which has no pages
// to check.

import type { LmdbRecordVisitor } from "../../../../src/raft/storage/lmdb/lmdb-verify.js";
import { ENTRIES_DATABASE, entryKey } from "../../../../src/raft/storage/log/records/keys.js";
import { diskOf } from "./disk.js";

export const LmdbFile = { open: (file: string) => ({ file, close: () => {} }) };

/** A simulated write is whole or lost, so there is nothing to find. */
export async function findLostBatch(): Promise<undefined> {}

export async function verifyOpenFile(
  { file: path }: ReturnType<typeof LmdbFile.open>,
  root: LmdbRecordVisitor,
  databases: ReadonlyMap<string, LmdbRecordVisitor>,
): Promise<void> {
  const disk = diskOf(path);
  await disk.pause();
  for (const [key, record] of disk.log?.records ?? []) root(Buffer.from(key, "latin1"), record);
  const entries = [...(disk.log?.entries ?? [])].sort(([a], [b]) => (a < b ? -1 : 1));
  const visit = databases.get(ENTRIES_DATABASE);
  for (const [index, record] of entries) visit?.(entryKey(index), record);
}
