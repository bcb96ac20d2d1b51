// Checks that a log's metadata records agree: the commit index lies within the log, and the log starts where it was compacted.

import type { HardState } from "../../../../gen/eraftpb_pb.js";
import type { LogIndex } from "../../../core/types.js";
import { RECORD_KEYS, type RecordKey } from "../records/keys.js";
import type { LogPosition } from "../records/record-values.js";

/** A field is undefined if its record is damaged or missing. Checks that need it are skipped. */
export interface PositionRecords {
  readonly boundary: LogPosition | undefined;
  readonly firstIndex: LogIndex | undefined;
  readonly lastIndex: LogIndex | undefined;
  readonly hardState: HardState | undefined;
}

/** Returns the records that contradict others, each with a description of the problem. */
export function contradictions({
  boundary,
  firstIndex,
  lastIndex,
  hardState,
}: PositionRecords): { readonly key: RecordKey; readonly problem: string }[] {
  const found: { key: RecordKey; problem: string }[] = [];
  if (boundary === undefined) return found;
  const cut = `but the log is compacted up to ${boundary.index}`;
  if (firstIndex !== undefined && firstIndex !== boundary.index + 1n) {
    found.push({ key: RECORD_KEYS.firstIndex, problem: `the first index is ${firstIndex}, ${cut}` });
  }
  if (lastIndex === undefined) return found;
  if (lastIndex < boundary.index) {
    found.push({ key: RECORD_KEYS.lastIndex, problem: `the last index is ${lastIndex}, ${cut}` });
  }
  if (hardState !== undefined && (hardState.commit < boundary.index || hardState.commit > lastIndex)) {
    const log = `[${boundary.index + 1n}, ${lastIndex}]`;
    const problem = `the commit index ${hardState.commit} is outside the log ${log}`;
    found.push({ key: RECORD_KEYS.hardState, problem });
  }
  return found;
}
