// Helpers that enumerate and damage the records of an LMDB file, so that tests need no list of them.

import { open } from "lmdb";
import type { Entry, HardState } from "../../../src/gen/eraftpb_pb.js";
import { environmentOptions } from "../../../src/raft/storage/lmdb/environment-options.js";
import { LmdbFile, type TreeInfo } from "../../../src/raft/storage/lmdb/lmdb-file.js";
import { databaseName, readTree } from "../../../src/raft/storage/lmdb/lmdb-tree.js";
import { groupChecksum } from "../../../src/raft/storage/log/records/record-codec.js";
import { maxEncodedBytes, RunEncoder } from "../../../src/raft/storage/log/records/run-codec.js";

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

/**
 * Returns a copy of the file with the last bit of this key or value flipped. Every occurrence is changed, because free pages may
 * hold older copies.
 */
export function damaged(file: Buffer, part: Buffer): Buffer {
  const bytes = Buffer.from(file);
  for (let at = bytes.indexOf(part); at >= 0; at = bytes.indexOf(part, at + 1)) {
    const last = at + part.length - 1;
    bytes[last] = (bytes[last] ?? 0) ^ 1;
  }
  return bytes;
}

/**
 * Writes directly to a file, bypassing the log. Deletes the key if there is no value.
 *
 * @param name The database's name, or undefined for the root database.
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

/** Returns the record that a group writes for an entry, or for entries that fit into one run. */
export function recordOf(given: Entry | readonly Entry[], groupId = 0n, hardState?: HardState): Buffer {
  const entries = [given].flat();
  const encoding = { checksum: groupChecksum(groupId), hardState };
  const [run, ...others] = new RunEncoder(maxEncodedBytes(entries)).encode(entries, encoding);
  if (run === undefined || others.length > 0) throw new Error("the entries do not form one run");
  return run.record;
}
