// Records the splits whose commands contain the new group's id, as those of version 0.15.0 do: how far into the log they reach, what
// each has moved, and which were refused, so that a restart refuses them again.

import { readdir } from "node:fs/promises";
import { join } from "node:path";
import type { GroupId, LogIndex } from "../../raft/core/types.js";
import { isMissing, makeFolderDurable } from "../../raft/storage/storage-files.js";
import type { Logger } from "../../util/logger.js";
import { SerialQueue } from "../../util/serial-queue.js";
import { DurableTextFile } from "../files/durable-text-file.js";
import { groupFolder } from "./host-folder.js";

const LAST_EARLIER = "last-earlier-split";

export interface SplitRecords {
  isRefused(parent: GroupId, id: GroupId): boolean;
  /** Resolves when the record is durable. */
  refuse(parent: GroupId, id: GroupId): Promise<void>;
  /** Resolves with the digest of the first part that the parent gave to the group, which is `digest` if there was none. */
  firstPart(parent: GroupId, id: GroupId, digest: string): Promise<string>;
  /** Call it before a group applies anything. Version 0.15.0 has recorded its splits without their indexes, so any entry may be one. */
  noteStart(parent: GroupId, lastIndex: LogIndex): Promise<void>;
  noteEarlier(parent: GroupId, index: LogIndex): Promise<void>;
  /** Resolves with the index of the last entry that may be such a split, or with 0. */
  lastEarlierIndex(parent: GroupId): Promise<LogIndex>;
}

/** Each record is a file in the parent's folder, and is deleted with it. */
export function splitRecordsIn(dataDir: string, logger: Logger): SplitRecords {
  const pathOf = (parent: GroupId, name: string): string => join(groupFolder(dataDir, parent), name);
  const read = (parent: GroupId, name: string): Promise<string | undefined> =>
    new DurableTextFile(pathOf(parent, name), logger).read();
  const write = async (parent: GroupId, name: string, text: string): Promise<string> => {
    await makeFolderDurable(groupFolder(dataDir, parent));
    await new DurableTextFile(pathOf(parent, name), logger).write(text);
    return text;
  };
  const lastEarlierIndex = async (parent: GroupId): Promise<LogIndex> =>
    BigInt((await read(parent, LAST_EARLIER)) ?? 0);
  // The splits of one batch of commands run concurrently.
  const queue = new SerialQueue();
  const noteEarlier = (parent: GroupId, index: LogIndex): Promise<void> =>
    queue.add(async () => {
      if (index > (await lastEarlierIndex(parent))) await write(parent, LAST_EARLIER, `${index}`);
    });
  return {
    isRefused: (parent, id) => !isMissing(pathOf(parent, `refused-split-${id}`)),
    refuse: async (parent, id) => void (await write(parent, `refused-split-${id}`, "")),
    firstPart: (parent, id, digest) => {
      const name = `split-${id}`;
      return queue.add(async () => (await read(parent, name)) ?? write(parent, name, digest));
    },
    noteStart: async (parent, lastIndex) => {
      const folder = groupFolder(dataDir, parent);
      const names = isMissing(folder) ? [] : await readdir(folder);
      if (!names.includes(LAST_EARLIER) && names.some((name) => /^split-\d+$/.test(name)))
        await noteEarlier(parent, lastIndex);
    },
    noteEarlier,
    lastEarlierIndex,
  };
}
