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

/**
 * A request never leaves the leader, so it carries its batch as a property. As bytes, a row could be too large for a request though it
 * fits into an entry. An application may let its clients propose any bytes, and may have a command of the same name. Neither can set
 * this property.
 */
const BATCH = Symbol("batch");

type Request = Uint8Array & { [BATCH]?: Batch | undefined };

export function attachBatch(request: Request, batch: Batch | undefined): void {
  request[BATCH] = batch;
}

/** Returns undefined unless the request is an operator's. */
export function batchOf(request: Request): Batch | undefined {
  return request[BATCH];
}
