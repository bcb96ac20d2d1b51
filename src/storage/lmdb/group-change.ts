// What a batch does to one group, before and after it was encoded for lmdb.

import type { GroupId, LogIndex } from "../../core/types.js";
import type { Entry, HardState } from "../../gen/eraftpb_pb.js";
import type { RecordKey } from "../log/records/keys.js";
import type { LogExtent } from "../log/records/record-values.js";

export interface GroupChange {
  readonly groupId: GroupId;
  /** Of group 0 all that have changed; of others, what `extent` and `hardState` do not say. */
  readonly records: ReadonlyMap<RecordKey, Uint8Array>;
  readonly entries: readonly Entry[];
  /** Entries to be deleted by their index; of group 0 only: for the others, `extent` says it all. */
  readonly removals: readonly LogIndex[];
  /** The entries that belong to the log afterwards. */
  readonly extent: LogExtent;
  /** In force afterwards. */
  readonly hardState: HardState;
  /** Extent or hard state have changed in a way that the new entries do not tell. Of other groups than group 0. */
  readonly hasNewState?: boolean | undefined;
  /** The group is removed, and this encoded Tombstone takes the place of its records. */
  readonly tombstone?: Uint8Array | undefined;
  /** Its tombstone is deleted. */
  readonly hasReturned?: boolean | undefined;
}

/** Changes that are encoded completely, into memory that is not shared: lmdb reads it while it commits. */
export interface PreparedChange {
  /** Where the encoded entries end. */
  readonly end: number;
  /** Hands them to lmdb, in a batch. */
  readonly put: () => void;
}
