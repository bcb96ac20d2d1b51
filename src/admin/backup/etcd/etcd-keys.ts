// Reads etcd's bucket "key", which holds every change since the last compaction, and the versions of keys that survived it.

import { setImmediate as nextTurn } from "node:timers/promises";
import { type KeyValue, KeyValueSchema } from "../../../gen/etcd/kv_pb.js";
import { maxOf } from "../../../raft/core/types.js";
import { keyText } from "../../../store/kv/kv-key.js";
import { MAX_KEY_BYTES, MAX_VALUE_BYTES } from "../../../store/kv/kv-limits.js";
import { storedKey } from "../../../store/kv/tables/stored-keys.js";
import { bytesOf } from "../../../util/rows.js";
import type { BoltEntry, BoltFile } from "./bolt-file.js";
import type { KeyIndex, VersionRef } from "./key-index.js";

/** A change is stored under its revision (8 bytes), "_", its position in the revision (8 bytes), and "t" if it is a deletion. */
const REVISION_KEY_BYTES = 17;
const SEPARATOR = "_".charCodeAt(0);
const TOMBSTONE = "t".charCodeAt(0);
/** A new etcd is at this revision, which has no changes. */
export const FIRST_REVISION = 1n;
/** Limits the pages that one transaction of the index holds in memory. */
const BATCH_CHANGES = 10_000;

export interface EtcdChange {
  readonly revision: bigint;
  readonly position: number;
  readonly isDeletion: boolean;
  /** Only its key is set for a deletion. Even that is empty for the revision that `etcdutl --bump-revision` adds. */
  readonly kv: KeyValue;
  readonly entry: BoltEntry;
}

export interface IndexedKeys {
  readonly revision: bigint;
  /** The revision up to which etcd has compacted its history, or 0n. */
  readonly compacted: bigint;
  /** The last revision that changed a key or replaced a value that is too large for the store, or 0n. */
  readonly lastOversized: bigint;
  readonly changes: number;
}

/** Yields the changes in order. @throws BackupError */
export function* readChanges(file: BoltFile): Generator<EtcdChange> {
  for (const entry of file.entries("key")) {
    const { key } = entry;
    const revision = revisionOf(file, key);
    const kv = file.decode(KeyValueSchema, entry);
    yield { revision, position: Number(key.readBigUInt64BE(9)), isDeletion: isTombstone(key), kv, entry };
  }
}

export function readVersion(file: BoltFile, { offset, length }: VersionRef): KeyValue {
  return file.decode(KeyValueSchema, { offset, value: file.read(offset, length) });
}

export function isOversized({ key, value }: KeyValue): boolean {
  return key.length > MAX_KEY_BYTES || value.length > MAX_VALUE_BYTES;
}

/** Fills the index, and checks that the history is complete. @throws BackupError */
export async function indexKeys(
  file: BoltFile,
  index: KeyIndex,
  onProgress: (readBytes: number) => void,
): Promise<IndexedKeys> {
  const compacted = compactedRevision(file);
  const changes = readChanges(file);
  let last = { revision: maxOf(compacted, FIRST_REVISION), position: -1 };
  let lastOversized = 0n;
  let count = 0;
  let readBytes = 0;

  const add = (change: EtcdChange): void => {
    const { revision, position, isDeletion, kv, entry } = change;
    const ref = { offset: entry.offset, length: entry.value.length, version: kv.version, lease: kv.lease };
    if (entry.value.length === 0 && revision <= compacted) return;
    if (kv.key.length === 0 || !(isDeletion || isValidPut(change))) {
      throw file.damaged(`its record of revision ${revision} is invalid`);
    }
    const previous = index.set(entry.key, bytesOf(storedKey(keyText(kv.key))), isDeletion ? undefined : ref);
    if (revision <= compacted) return;
    const isNext =
      position === 0
        ? revision === last.revision + 1n
        : revision === last.revision && position === last.position + 1;
    const continuesKey = isDeletion ? previous !== undefined : kv.version === (previous?.version ?? 0n) + 1n;
    if (!isNext || !continuesKey) throw file.damaged(`a change before revision ${revision} is missing`);
    last = change;
    const replacesOversized = previous && previous.length > MAX_VALUE_BYTES;
    if (kv.key.length > MAX_KEY_BYTES || replacesOversized) lastOversized = revision;
  };
  const addBatch = (): boolean => {
    for (let left = BATCH_CHANGES; left > 0; left -= 1) {
      const next = changes.next();
      if (next.done === true) return false;
      add(next.value);
      count += 1;
      readBytes += next.value.entry.value.length + REVISION_KEY_BYTES;
    }
    return true;
  };

  while (index.batch(addBatch)) {
    onProgress(readBytes);
    await nextTurn();
  }
  onProgress(file.size);
  return { revision: last.revision, compacted, lastOversized, changes: count };
}

function isValidPut({ revision, kv }: EtcdChange): boolean {
  const { createRevision, modRevision, version } = kv;
  return modRevision === revision && createRevision > 0n && createRevision <= revision && version > 0n;
}

/** A compaction that is only scheduled counts too, because etcd may have removed a part of its changes. */
function compactedRevision(file: BoltFile): bigint {
  const [scheduled = 0n, finished = 0n] = ["scheduledCompactRev", "finishedCompactRev"].map((name) => {
    const value = file.get("meta", name);
    return value && revisionOf(file, value);
  });
  return maxOf(scheduled, finished);
}

function revisionOf(file: BoltFile, key: Buffer): bigint {
  const isValid = (key.length === REVISION_KEY_BYTES || isTombstone(key)) && key[8] === SEPARATOR;
  if (isValid && key.readBigInt64BE() >= 0n) return key.readBigInt64BE();
  throw file.damaged(`0x${key.toString("hex", 0, REVISION_KEY_BYTES + 1)} is not a revision`);
}

function isTombstone(key: Buffer): boolean {
  return key.length === REVISION_KEY_BYTES + 1 && key[REVISION_KEY_BYTES] === TOMBSTONE;
}
