// A batch's changes to one group, before and after they are encoded for lmdb.

import type { Entry, HardState } from "../../../gen/eraftpb_pb.js";
import type { GroupId, LogIndex } from "../../core/types.js";
import type { RecordKey } from "./records/keys.js";
import type { LogExtent } from "./records/record-values.js";

export interface GroupChange {
  readonly groupId: GroupId;
  /** The changed records. Except in group 0, these omit the values that `extent` and `hardState` carry. */
  readonly records: ReadonlyMap<RecordKey, Uint8Array>;
  readonly entries: readonly Entry[];
  /** Indexes of the entries to delete. Group 0 only: in other groups, `extent` determines them. */
  readonly removals: readonly LogIndex[];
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

/** Fully encoded changes. Their memory must not be shared, because lmdb reads it during the commit. */
export interface PreparedChange {
  /** The offset at which the encoded entries end. */
  readonly end: number;
  /** Passes the changes to lmdb. Must be called inside a batch. */
  readonly put: () => void;
}
