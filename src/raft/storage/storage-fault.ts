// Errors about a node's files, with messages that an operator can act on.

import { messageOf } from "../../util/thrown.js";
import { adviceOf, remedy, withRemedy } from "../remedies/remedy.js";

/**
 * All storage fault codes. docs/operate/troubleshooting.md gives the remedy for each.
 *
 * | code | meaning |
 * | --- | --- |
 * | `notLmdb` | the file is not an LMDB file, or its beginning is destroyed |
 * | `truncated` | the file ends before data that it must hold |
 * | `corrupt` | the structure of the file contradicts itself |
 * | `checksum` | a record differs from what was written |
 * | `gap` | an entry of the log is missing |
 * | `inconsistent` | records that are intact contradict one another |
 * | `version` | written by a program of another format version |
 * | `platform` | this is a 32-bit build of Node.js |
 * | `foreignCluster`, `foreignNode` | the folder belongs to another cluster or node |
 * | `foreignData` | the folder holds the data of another product, such as etcd |
 * | `locked` | another process, or another instance in this one, has the folder open |
 * | `unreachable` | the file is a dangling link, was deleted or replaced while in use, or the file system cannot report whether it exists |
 * | `writeFailed`, `writeStalled` | a write did not reach the disk; nothing after it was acknowledged |
 * | `closed` | used after `close` |
 * | `tooLarge` | a configured limit would be exceeded |
 * | `noSpace` | the disk has no space for a snapshot; the previous one is kept |
 * | `incomplete` | part of a snapshot's body is missing |
 * | `superseded` | another attempt to receive the same snapshot has taken over |
 * | `removed` | the group was removed from this folder, and only its leader can bring it back |
 */
export const STORAGE_FAULT_CODES = [
  "notLmdb",
  "truncated",
  "corrupt",
  "checksum",
  "gap",
  "inconsistent",
  "version",
  "platform",
  "foreignCluster",
  "foreignNode",
  "foreignData",
  "locked",
  "unreachable",
  "writeFailed",
  "writeStalled",
  "closed",
  "tooLarge",
  "noSpace",
  "incomplete",
  "superseded",
  "removed",
] as const;

/** Identifies the kind of a `StorageFault`. docs/operate/troubleshooting.md gives the remedy for each code. */
export type StorageFaultCode = (typeof STORAGE_FAULT_CODES)[number];

export interface StorageFaultDetail {
  readonly file: string;
  /** The affected record, if any. */
  readonly key?: string;
  /** The problem, as a clause without a full stop. */
  readonly problem: string;
  /** The recommended action, as a clause without a full stop. */
  readonly remedy: string;
  readonly cause?: unknown;
}

const DAMAGED_FOLDER = remedy("damagedFolder");

/** The advice for damaged data that a healthy group can replace. */
export const REBUILD_REMEDY = adviceOf(DAMAGED_FOLDER);

/** The advice for a folder that belongs to someone else. */
export const OWN_FOLDER_REMEDY = adviceOf(remedy("ownFolder"));

export const OTHER_CLUSTER_REMEDY = adviceOf(remedy("otherClusterId"));

/** An error in a node's files or disk. The node must not continue to use them. */
export class StorageFault extends Error {
  override readonly name = "StorageFault";
  readonly file: string;
  readonly key: string | undefined;
  /** The problem alone, without the location and the remedy. */
  readonly problem: string;

  constructor(
    readonly code: StorageFaultCode,
    detail: StorageFaultDetail,
  ) {
    super(
      `${describeFault(detail)}; ${detail.remedy}`,
      detail.cause === undefined ? undefined : { cause: detail.cause },
    );
    this.file = detail.file;
    this.key = detail.key;
    this.problem = detail.problem;
    withRemedy(
      this,
      detail.remedy === REBUILD_REMEDY ? DAMAGED_FOLDER : remedy("storageFault", detail.remedy),
    );
  }
}

/** Returns the message of a fault without its advice. */
export function describeFault({ file, key, problem }: StorageFault | StorageFaultDetail): string {
  return `${key === undefined ? file : `${file}, key ${key}`}: ${problem}`;
}

/** Formats a key of unknown form for a message. */
export function quotedKey(key: Buffer): string {
  return JSON.stringify(key.toString("latin1"));
}

/** Returns a StorageFault unchanged. */
export function failedWrite(file: string, cause: unknown): StorageFault {
  if (cause instanceof StorageFault) return cause;
  return new StorageFault("writeFailed", {
    file,
    problem: `a write failed (${messageOf(cause)})`,
    remedy:
      "free space or repair the disk, then start the node again: nothing after this write was acknowledged",
    cause,
  });
}

export function missingEntry(file: string, key: string): StorageFault {
  return new StorageFault("gap", {
    file,
    key,
    problem: "the entry is missing although it belongs to the log",
    remedy: REBUILD_REMEDY,
  });
}

export function damagedRecord(file: string, key: string): StorageFault {
  return new StorageFault("checksum", {
    file,
    key,
    problem: "the checksum does not match: the record was damaged after it was written",
    remedy: REBUILD_REMEDY,
  });
}

/** Creates the fault for a record that is missing, or is intact but contradicts others. */
export function inconsistentRecord(file: string, key: string, problem: string): StorageFault {
  return new StorageFault("inconsistent", { file, key, problem, remedy: REBUILD_REMEDY });
}

const DAMAGE_CODES: ReadonlySet<string> = new Set([
  "truncated",
  "corrupt",
  "checksum",
  "gap",
  "inconsistent",
  "incomplete",
]);

/** Whether an error means that stored data is damaged, so that a retry cannot help. */
export function isDamage(error: unknown): boolean {
  return error instanceof StorageFault && DAMAGE_CODES.has(error.code);
}
