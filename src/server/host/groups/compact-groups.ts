// Compacts all groups of a process. They share one log file, which is rewritten once at the end.

import { create } from "@bufbuild/protobuf";
import {
  type CompactRequest,
  type CompactResponse,
  CompactResponseSchema,
} from "../../../gen/raftnode/admin_pb.js";
import { invalid } from "../../../raft/runtime/errors.js";
import type { StateMachine } from "../../../raft/runtime/ports/state-machine.js";
import type { HostProcess } from "../../process/host-process.js";
import type { HostedGroups } from "./hosted-groups.js";

export type CompactedGroups = Pick<HostedGroups<StateMachine>, "list" | "find">;

const MAX_CONCURRENT_GROUPS = 8;
const GROUP_DEADLINE_MS = 600_000;

/** @throws the error of the first group that could not be compacted, once the others are done */
export async function compactGroups(
  { logs, groupLoggers }: HostProcess,
  groups: CompactedGroups,
  { upToIndex, file }: CompactRequest,
  signal: AbortSignal,
): Promise<CompactResponse> {
  if (upToIndex !== 0n)
    throw invalid("an index belongs to one group: name the group, or leave the index out");
  const waiting = groups.list().values();
  const failures: unknown[] = [];
  const compactSome = async (): Promise<void> => {
    for (const { id, state, open } of waiting) {
      if (signal.aborted || state !== "running") continue;
      try {
        await open?.started.node.compact({ deadlineMs: GROUP_DEADLINE_MS });
        if (file) await open?.group.stateMachine.compactFile?.();
      } catch (error) {
        groupLoggers.of(id).warn({ error }, "a group could not be compacted");
        // A group that was deleted meanwhile needs no compaction.
        if (groups.find(id) !== undefined) failures.push(error);
      }
    }
  };
  await Promise.all(Array.from({ length: MAX_CONCURRENT_GROUPS }, compactSome));
  const fileKept = file && !signal.aborted && !(await logs.compactFile());
  if (failures.length > 0) throw failures[0];
  const { fileBytes, freeBytes } = logs.stats();
  return create(CompactResponseSchema, {
    fileBytes: BigInt(fileBytes),
    freeBytes: BigInt(freeBytes),
    fileKept,
  });
}
