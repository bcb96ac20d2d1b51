// While the leader's disk is full, a database accepts only the entries that add no data.

import { RaftNodeError } from "../../raft/runtime/errors.js";
import { type RecordChange, RecordKind } from "../records.js";

/** The catalog does not count, because it records the progress of a backfill that deletes rows. */
export function addsData([key, value]: RecordChange): boolean {
  return value !== undefined && key !== RecordKind.catalog;
}

export class DatabaseFull extends RaftNodeError {
  constructor() {
    super(
      "noSpace",
      "the leader is running out of space for its log: commands that put rows are refused; delete rows, free disk space or raise the quota of the log",
    );
  }
}
