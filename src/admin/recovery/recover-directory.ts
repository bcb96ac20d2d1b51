// Rewrites the process directory of a survivor, so that it agrees with the recovered groups.

import { create, equals, toJsonString } from "@bufbuild/protobuf";
import { type DirectoryEntry, ProcessDirectorySchema, ProcessState } from "../../gen/raftnode/host_pb.js";
import type { NodeId } from "../../raft/core/types.js";
import { SILENT } from "../../raft/runtime/options.js";
import { openDirectoryFile } from "../../server/host/directory/directory.js";
import type { FolderPlan } from "./folder-plan.js";

export interface DirectoryRecovery {
  /** Whether it names a lost process or an old address. It would pass them on to the other survivors, even if no group changes here. */
  readonly isStale: boolean;
  apply(): Promise<void>;
}

/**
 * Keeps the deletions of groups, the survivors, and all drains and removals. The latest operation is dropped, because it was
 * planned for the former members.
 * @param addresses the new addresses of survivors
 */
export async function planDirectory(
  dataDir: string,
  { lost, survivors }: FolderPlan,
  addresses: ReadonlyMap<NodeId, string>,
): Promise<DirectoryRecovery> {
  const { file, saved } = await openDirectoryFile(dataDir, SILENT);
  const addressOf = ({ id, address }: DirectoryEntry): string => addresses.get(id) ?? address;
  const hasMoved = (entry: DirectoryEntry): boolean => addressOf(entry) !== entry.address;
  const listed = saved.entries.filter(({ state }) => state !== ProcessState.REMOVED);
  // Without its entry, a drained or removed process would return as active through the option `peers`.
  const isKept = ({ id, state }: DirectoryEntry): boolean =>
    state === ProcessState.REMOVED
      ? // A removed process that is named as a survivor may become a voter again.
        !survivors.includes(id)
      : survivors.includes(id) || (state === ProcessState.DRAINING && !lost.includes(id));
  const entries = saved.entries
    .filter(isKept)
    .map((entry) =>
      hasMoved(entry) ? { ...entry, address: addressOf(entry), version: entry.version + 1n } : entry,
    );
  const recovered = create(ProcessDirectorySchema, { entries, deletions: saved.deletions });
  return {
    isStale: listed.some((entry) => lost.includes(entry.id) || hasMoved(entry)),
    apply: async () => {
      if (!equals(ProcessDirectorySchema, saved, recovered))
        await file.write(toJsonString(ProcessDirectorySchema, recovered));
    },
  };
}
