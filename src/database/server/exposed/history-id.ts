// Identifies the history that a log index belongs to, because a rebuilt or recovered cluster uses the same indexes again. The id
// has one digest for each data folder, so it stays valid while one of those folders remains. Callers do not learn their ids.

import { hash } from "node:crypto";
import type { FolderRecords } from "../../../protocol/folder-records.js";

const DIGEST_BYTES = 8;

export function historyIdOf(records: FolderRecords): Uint8Array {
  return Buffer.concat(digestsOf(records));
}

/** Whether the id comes from a node that knew one of these folders, and the same recovery. */
export function isSameHistory(historyId: Uint8Array, records: FolderRecords): boolean {
  const given = Buffer.from(historyId.buffer, historyId.byteOffset, historyId.length);
  return digestsOf(records).some((digest) => given.includes(digest));
}

function digestsOf({ folders, recoveredAt = 0n }: FolderRecords): Buffer[] {
  return [...folders.values()].map(({ id }) =>
    hash("sha256", `${id} ${recoveredAt}`, "buffer").subarray(0, DIGEST_BYTES),
  );
}
