// While the leader's disk is full, a database accepts only the entries that add no data.

import { RaftNodeError } from "../../raft/runtime/errors.js";
import { type RecordChange, RecordKind } from "../records.js";

/** The catalog and receipts do not count, because a backfill or a command that deletes rows writes them too. */
export function addsData([key, value]: RecordChange): boolean {
  return value !== undefined && key !== RecordKind.catalog && key[0] !== RecordKind.receipt;
}

export class DatabaseFull extends RaftNodeError {
  constructor() {
    super(
      "noSpace",
      "the leader is running out of space for its log: commands that put rows are refused; delete rows, free disk space or raise the quota of the log",
    );
  }
}
