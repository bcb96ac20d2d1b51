// The command with which an operator writes rows. Its entry is an ordinary one, so replicas and feeds of any version accept it, as
// they accept a command of another release.

export const OPERATOR_COMMAND = "(operator)";

/** Keys and values are in their stored form. An absent `value` deletes the row. */
export interface RowWrite {
  readonly key: string;
  readonly value?: string | undefined;
  readonly ifValue?: string | undefined;
}

export interface Batch {
  readonly table: string;
  readonly replace: boolean;
  readonly ifAbsent?: boolean;
  readonly rows: readonly RowWrite[];
}

/** `WriteRowsResponse` describes the fields. */
export interface BatchResult {
  created: number;
  replaced: number;
  deleted: number;
  unchanged: number;
  readonly index: bigint;
}

/** `WriteRowsResponse` describes the fields. */
export interface BatchConflict {
  readonly conflict: number;
  readonly uniqueIndex?: string;
  readonly otherKey?: string;
}
