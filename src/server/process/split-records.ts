// Records what each split has moved, and which splits were refused, so that a restart refuses them again.

import { join } from "node:path";
import type { GroupId } from "../../raft/core/types.js";
import { isMissing, makeFolderDurable } from "../../raft/storage/storage-files.js";
import type { Logger } from "../../util/logger.js";
import { SerialQueue } from "../../util/serial-queue.js";
import { DurableTextFile } from "../files/durable-text-file.js";
import { groupFolder } from "./host-folder.js";

export interface SplitRecords {
  isRefused(parent: GroupId, id: GroupId): boolean;
  /** Resolves when the record is durable. */
  refuse(parent: GroupId, id: GroupId): Promise<void>;
  /** Resolves with the digest of the first part that the parent gave to the group, which is `digest` if there was none. */
  firstPart(parent: GroupId, id: GroupId, digest: string): Promise<string>;
}

/** Each record is a file in the parent's folder, and is deleted with it. */
export function splitRecordsIn(dataDir: string, logger: Logger): SplitRecords {
  const pathOf = (parent: GroupId, name: string): string => join(groupFolder(dataDir, parent), name);
  const write = async (parent: GroupId, name: string, text: string): Promise<string> => {
    await makeFolderDurable(groupFolder(dataDir, parent));
    await new DurableTextFile(pathOf(parent, name), logger).write(text);
    return text;
  };
  // The splits of one batch of commands run concurrently.
  const queue = new SerialQueue();
  return {
    isRefused: (parent, id) => !isMissing(pathOf(parent, `refused-split-${id}`)),
    refuse: async (parent, id) => void (await write(parent, `refused-split-${id}`, "")),
    firstPart: (parent, id, digest) => {
      const name = `split-${id}`;
      return queue.add(
        async () =>
          (await new DurableTextFile(pathOf(parent, name), logger).read()) ?? write(parent, name, digest),
      );
    },
  };
}
