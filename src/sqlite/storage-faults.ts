// Turns trouble of this node alone into a `StorageFault`, so that nobody is advised to skip the command at which it has come.

import { REBUILD_REMEDY, StorageFault } from "../raft/storage/storage-fault.js";
import { messageOf } from "../util/thrown.js";
import { isDamage, isLocalFailure } from "./sql/errors.js";

export function damagedFile(file: string, cause: unknown): StorageFault {
  return new StorageFault("corrupt", { file, problem: messageOf(cause), remedy: REBUILD_REMEDY, cause });
}

export function failedWrite(file: string, cause: unknown): StorageFault {
  const remedy = "check the disk and the memory, and let no other program write this file";
  return new StorageFault("writeFailed", { file, problem: messageOf(cause), remedy, cause });
}

/** Returns any other error unchanged. */
export function asStorageFault(file: string, error: unknown): unknown {
  if (isDamage(error)) return damagedFile(file, error);
  return isLocalFailure(error) ? failedWrite(file, error) : error;
}
