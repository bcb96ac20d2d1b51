// Every record that is in an LMDB file, found by itself, so that tests need no list of them; and how one is damaged.

import { open } from "lmdb";
import type { Entry, HardState } from "../../src/gen/eraftpb_pb.js";
import { environmentOptions } from "../../src/storage/lmdb/environment-options.js";
import { LmdbFile, type TreeInfo } from "../../src/storage/lmdb/lmdb-file.js";
import { databaseName, readTree } from "../../src/storage/lmdb/lmdb-tree.js";
import {
  entryRecordBytes,
  groupChecksum,
  HARD_STATE_BYTES,
  writeEntryRecord,
} from "../../src/storage/log/records/record-codec.js";
import { newRecordMemory } from "../../src/storage/log/records/record-memory.js";

export interface StoredRecord {
  /** The database and the key. */
  readonly name: string;
  readonly key: Buffer;
  readonly value: Buffer;
}

export function recordsIn(path: string): readonly StoredRecord[] {
  const file = LmdbFile.open(path);
  const walk = (tree: TreeInfo, database: string): StoredRecord[] =>
    [...readTree(file, tree)].flatMap((item) => {
      if (item.kind === "damage") throw new Error(`${item.place}: ${item.problem}`);
      if (item.kind === "tree") return walk(item.info, `${databaseName(item.key)}: `);
      const key = Buffer.from(item.key);
      return [{ name: database + key.toString("latin1"), key, value: Buffer.from(item.value) }];
    });
  try {
    return walk(file.meta.mainTree, "");
  } finally {
    file.close();
  }
}

/** A copy of the file with another last bit in this key or value, wherever it is: free pages may still hold older copies. */
export function damaged(file: Buffer, part: Buffer): Buffer {
  const bytes = Buffer.from(file);
  for (let at = bytes.indexOf(part); at >= 0; at = bytes.indexOf(part, at + 1)) {
    const last = at + part.length - 1;
    bytes[last] = (bytes[last] ?? 0) ^ 1;
  }
  return bytes;
}

/**
 * Writes to a file behind the back of the program; without a value, the key is deleted.
 * @param name of the database; undefined: the root database
 */
export async function putRaw(
  file: string,
  name: string | undefined,
  key: Buffer,
  value?: Buffer,
): Promise<void> {
  const root = open<Buffer, Buffer>({ ...environmentOptions(file), noSync: true });
  const database =
    name === undefined
      ? root
      : root.openDB<Buffer, Buffer>({ name, encoding: "binary", keyEncoding: "binary", cache: false });
  root.transactionSync(() => void (value === undefined ? database.remove(key) : database.put(key, value)));
  await root.close();
}

/** The record that a group writes for an entry. */
export function recordOf(entry: Entry, groupId = 0n, hardState?: HardState): Buffer {
  const memory = newRecordMemory(entryRecordBytes(entry) + HARD_STATE_BYTES);
  return memory.bytes.subarray(0, writeEntryRecord(entry, memory, 0, groupChecksum(groupId), hardState));
}
