// Refuses the log of a loop around RawNode. Such a loop keeps its state in `Snapshot.data`, where RaftNode keeps the description of a
// snapshot's file.

import { invalid } from "../errors.js";
import type { DurableLog } from "../ports/log.js";
import type { SnapshotStore } from "../ports/snapshot-store.js";
import { isComplete } from "./snapshot-bodies.js";

/**
 * Such a log would stop the node at its first compaction.
 * @throws RaftNodeError `invalidArgument`
 */
export function refuseInlineOption(log: DurableLog): void {
  if (log.hasInlineSnapshots !== true) return;
  throw invalid(
    'the log was opened with snapshots: "inline", which is only for a loop of your own around RawNode: remove that option, ' +
      "because RaftNode keeps snapshots in its own `snapshots` store",
  );
}

/**
 * Call it if the state machine needs a snapshot. That of an own loop would otherwise be reported as lost.
 * @throws RaftNodeError `invalidArgument`
 */
export function refuseInlineState({ installedSnapshot }: DurableLog, snapshots: SnapshotStore): void {
  if (installedSnapshot === undefined || snapshots.latest() !== undefined) return;
  if (installedSnapshot.data.length === 0 || isComplete(installedSnapshot)) return;
  throw invalid(
    'this log was written by a loop around RawNode, with snapshots: "inline", and RaftNode cannot restore such a snapshot. ' +
      "Nothing is lost: keep running that loop on this folder, or start a new group on empty folders and copy your data into it",
  );
}
