// A batch's changes to one group, before they are encoded for lmdb.

import type { Entry, HardState } from "../../../gen/eraftpb_pb.js";
import type { GroupId, LogIndex } from "../../core/types.js";
import type { IndexSpan } from "./garbage.js";
import type { RecordKey } from "./records/keys.js";
import type { LogExtent } from "./records/record-values.js";

export interface GroupLogChange {
  readonly groupId: GroupId;
  /** The changed records. Except in group 0, these omit the values that `extent` and `hardState` carry. */
  readonly records: ReadonlyMap<RecordKey, Uint8Array>;
  readonly entries: readonly Entry[];
  /** The stored entries from this index on are deleted at once. Group 0 only: in other groups, they stay for a while, dead. */
  readonly replacedFrom?: LogIndex | undefined;
  /** The compacted entries to delete. Group 0 only. */
  readonly garbage?: IndexSpan | undefined;
  /** The range of entries in the log after the change. */
  readonly extent: LogExtent;
  /** The hard state after the change. */
  readonly hardState: HardState;
  /** Whether the extent or hard state changed in a way that the new entries do not record. Not used for group 0. */
  readonly hasNewState?: boolean | undefined;
  /** Set if the group is removed: the encoded Tombstone that replaces its records. */
  readonly tombstone?: Uint8Array | undefined;
  /** Whether the group is readmitted, which deletes its tombstone. */
  readonly hasReturned?: boolean | undefined;
}
