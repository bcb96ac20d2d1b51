// The format of the change log. Changes are stored in pages of a few kilobytes, because a row for each would cost as much
// as the write itself. The key of a page is the position of its first change.

import type { KvRecord } from "../../../gen/records/store_pb.js";
import { bytesOf } from "../../../util/rows.js";
import type { RowCodec } from "./buffered-table.js";
import { historyChangeBytes, putHistoryChange, readHistoryChanges } from "./kv-wire.js";

export interface LogPosition {
  readonly revision: bigint;
  /** The index among the changes of the revision. */
  readonly position: number;
}

export interface Change extends LogPosition {
  /** Empty for the placeholder of a revision that changed no key. */
  readonly key: string;
  /** The record that the change replaced. Undefined if there was none, or if it was compacted. */
  readonly previous: KvRecord | undefined;
}

export interface ChangePage {
  readonly changes: Change[];
  /** The size of the encoded changes. */
  bytes: number;
}

export const POSITION_BYTES = 12;
/** With its headers, a full page fits into two pages of LMDB. */
const PAGE_BYTES = 8_100;

export const PAGE_CODEC: RowCodec<ChangePage> = {
  table: "past",
  bytes: ({ bytes }) => bytes,
  put: (target, offset, { changes }) => {
    let at = offset;
    for (const { revision, key, previous } of changes)
      at = putHistoryChange(target, at, revision, key, previous);
  },
  read: (body, key) => readPage(body, readPosition(key)),
};

/** @param next the position that follows the change before this page */
export function readPage(body: Uint8Array, next: LogPosition): ChangePage {
  let { revision: last, position } = next;
  const changes = readHistoryChanges(body).map(({ revision, key, previous }) => {
    if (revision !== last) position = 0;
    last = revision;
    position += 1;
    return { revision, position: position - 1, key, previous };
  });
  return { changes, bytes: body.length };
}

export function pageOf(changes: readonly Change[]): ChangePage {
  return { changes: [...changes], bytes: changes.reduce((sum, change) => sum + changeBytes(change), 0) };
}

export function changeBytes({ revision, key, previous }: Change): number {
  return historyChangeBytes(revision, key, previous);
}

/** Whether a change of this size still goes into the page. */
export function hasCapacity(page: ChangePage, bytes: number): boolean {
  return page.bytes + bytes <= PAGE_BYTES;
}

const scratch = Buffer.alloc(POSITION_BYTES);

/** Keys sort as their positions do. */
export function positionKey({ revision, position }: LogPosition): string {
  scratch.writeBigUInt64BE(revision);
  scratch.writeUInt32BE(position, 8);
  return scratch.toString("latin1");
}

/** Reads the position at the end of a key. */
export function readPosition(key: string): LogPosition {
  const bytes = bytesOf(key.slice(-POSITION_BYTES));
  return { revision: bytes.readBigUInt64BE(), position: bytes.readUInt32BE(8) };
}

export function isBefore(a: LogPosition, b: LogPosition): boolean {
  return a.revision < b.revision || (a.revision === b.revision && a.position < b.position);
}

export function positionAfter({ revision, position }: LogPosition): LogPosition {
  return { revision, position: position + 1 };
}

/** The change as it is kept at the compacted revision: without the record of an earlier revision. */
export function withoutPrevious<T extends Pick<Change, "previous">>(change: T, revision: bigint): T {
  const { previous } = change;
  return previous === undefined || previous.modRevision === revision
    ? change
    : { ...change, previous: undefined };
}
