// The formats of the store's file. A file has the oldest format that its state allows, so that a node can return to the
// last release until all members are upgraded.

import type { KvStoreState } from "../../../gen/records/store_pb.js";
import { REBUILD_REMEDY, StorageFault, type StorageFaultCode } from "../../../raft/storage/storage-fault.js";
import { hasFeature } from "../kv-formats.js";
import type { PersistentTables } from "../tables/kv-versions.js";
import { TABLE_NAMES, type TableName } from "../tables/rows.js";

/** The key of the store's state in the table "about". It sorts after the leases and sessions. */
export const STATE_KEY = Buffer.from("state");

const WITH_CHANGE_LOG = 1;
const WITH_USERS = 2;
const WITH_LINKED_SESSIONS = 3;
const WITH_INDEXES = 4;
export const FILE_FORMAT = WITH_INDEXES;

export function fileFormatOf({ commandFormat, auth }: KvStoreState): number {
  if (hasFeature(commandFormat, "multiVersion")) return WITH_INDEXES;
  if (hasFeature(commandFormat, "linkedSessions")) return WITH_LINKED_SESSIONS;
  if (auth.length > 0) return WITH_USERS;
  return hasFeature(commandFormat, "changeLog") ? WITH_CHANGE_LOG : 0;
}

export function tablesOfFormat(fileFormat: number): readonly TableName[] {
  if (fileFormat >= WITH_INDEXES) return TABLE_NAMES;
  return fileFormat >= WITH_CHANGE_LOG ? ["about", "records", "past"] : ["about", "records"];
}

export function persistentTables(commandFormat: number): PersistentTables {
  return {
    changeLog: hasFeature(commandFormat, "changeLog"),
    indexes: hasFeature(commandFormat, "multiVersion"),
  };
}

export function damaged(path: string, code: StorageFaultCode, problem: string): StorageFault {
  return new StorageFault(code, { file: path, problem, remedy: REBUILD_REMEDY });
}
