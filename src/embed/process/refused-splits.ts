// Records the splits that were refused because the new group's id was in use, so that a restart refuses them again.

import { join } from "node:path";
import type { GroupId } from "../../core/types.js";
import type { Logger } from "../../node/ports.js";
import { isMissing, makeFolderDurable } from "../../storage/storage-files.js";
import { DurableTextFile } from "../files/durable-text-file.js";
import { groupFolder } from "./host-folder.js";

export interface RefusedSplits {
  has(parent: GroupId, id: GroupId): boolean;
  /** Resolves when the record is durable. */
  add(parent: GroupId, id: GroupId): Promise<void>;
}

/** Each record is an empty file in the parent's folder, and is deleted with it. */
export function refusedSplitsIn(dataDir: string, logger: Logger): RefusedSplits {
  const fileOf = (parent: GroupId, id: GroupId): string =>
    join(groupFolder(dataDir, parent), `refused-split-${id}`);
  return {
    has: (parent, id) => !isMissing(fileOf(parent, id)),
    add: async (parent, id) => {
      await makeFolderDurable(groupFolder(dataDir, parent));
      await new DurableTextFile(fileOf(parent, id), logger).write("");
    },
  };
}
