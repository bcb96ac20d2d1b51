// A backup of many groups is a folder with one backup file for each group, and a manifest that lists them.

import { existsSync } from "node:fs";
import { join } from "node:path";
import { toJson } from "../../../raft/core/json-view.js";
import type { GroupId } from "../../../raft/core/types.js";
import { SILENT } from "../../../raft/runtime/options.js";
import { DurableTextFile } from "../../../server/files/durable-text-file.js";
import { messageOf } from "../../../util/thrown.js";
import { BackupError, damagedBackup, unreadableBackup } from "../backup-error.js";

export interface Manifest {
  readonly clusterId: string;
  readonly startedAt: Date;
  /** Undefined while the backup is being saved. */
  readonly completedAt: Date | undefined;
  /** The checksum of each group's state, which ties the file to its group. Undefined while the backup is being saved. */
  readonly groups: ReadonlyMap<GroupId, number | undefined>;
}

export const MANIFEST_FILE = "manifest.json";
const FORMAT = 1;

export function groupFile(folder: string, group: GroupId): string {
  return join(folder, `group-${group}.backup`);
}

export function writeManifest(folder: string, { groups, ...rest }: Manifest): Promise<void> {
  const listed = [...groups].map(([id, checksum]) => ({ id, checksum }));
  return fileIn(folder).write(`${JSON.stringify(toJson({ format: FORMAT, ...rest, groups: listed }))}\n`);
}

/** @throws BackupError */
export async function readManifest(folder: string): Promise<Manifest> {
  const text = await fileIn(folder)
    .read()
    .catch((error: unknown) => {
      throw unreadableBackup(messageOf(error));
    });
  if (text === undefined && existsSync(join(folder, `${MANIFEST_FILE}.gz`)))
    throw unreadableBackup(`the files in ${folder} are compressed: unpack them with \`gzip -dr\``);
  if (text === undefined)
    throw unreadableBackup(`${folder} is not a backup of groups: it has no ${MANIFEST_FILE}`);
  const invalid = (): never => {
    throw damagedBackup(folder, `its ${MANIFEST_FILE} is invalid`);
  };
  const date = (value: unknown): Date =>
    typeof value === "string" && !Number.isNaN(Date.parse(value)) ? new Date(value) : invalid();
  const { format, clusterId, startedAt, completedAt, groups } = fieldsOf(parseJson(text));
  if (typeof format === "number" && format > FORMAT)
    throw unreadableBackup(`${folder} has format ${format}; use a newer version`);
  if (format !== FORMAT || typeof clusterId !== "string" || !Array.isArray(groups)) return invalid();
  const listed = groups
    .map(fieldsOf)
    .map(({ id, checksum }): [GroupId, number | undefined] => [
      typeof id === "string" && /^\d{1,20}$/.test(id) ? BigInt(id) : invalid(),
      typeof checksum === "number" ? checksum : undefined,
    ]);
  return {
    clusterId,
    startedAt: date(startedAt),
    completedAt: completedAt === undefined ? undefined : date(completedAt),
    groups: new Map(listed),
  };
}

/** @throws BackupError */
export function requireComplete(
  folder: string,
  manifest: Manifest,
): Manifest & { readonly completedAt: Date } {
  const { completedAt } = manifest;
  if (completedAt !== undefined) return { ...manifest, completedAt };
  throw new BackupError("incomplete", `${folder} is an unfinished backup: repeat the command that saves it`);
}

/** @throws BackupError unless the manifest lists this checksum for the group */
export function requireListedFile(
  folder: string,
  { groups }: Manifest,
  group: GroupId,
  checksum: number,
): void {
  if (checksum !== groups.get(group))
    throw damagedBackup(groupFile(folder, group), "it belongs to another group or another backup");
}

function fileIn(folder: string): DurableTextFile {
  return new DurableTextFile(join(folder, MANIFEST_FILE), SILENT);
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text.trimStart());
  } catch {
    return undefined;
  }
}

function fieldsOf(value: unknown): Readonly<Record<string, unknown>> {
  return typeof value === "object" ? { ...value } : {};
}
