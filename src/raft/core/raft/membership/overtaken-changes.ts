// A node adopts a snapshot's membership as soon as it accepts the snapshot, while the embedder may still hold older entries. Their
// membership changes must not touch the new membership. The embedder stores their results, though, and the node may crash before
// the snapshot is stored. So they are applied to a copy of the old membership.

import type { ConfChangeV2, ConfState, Snapshot } from "../../../../gen/eraftpb_pb.js";
import { restore } from "../../confchange/restore.js";
import type { Storage } from "../../log/storage.js";
import { copyConfState } from "../../messages.js";
import { ProgressTracker } from "../../tracker/progress-tracker.js";
import type { LogIndex } from "../../types.js";
import { changeTracker } from "./membership.js";

export class OvertakenChanges {
  readonly #storage: Storage;
  readonly #tracker = new ProgressTracker(1, 1);
  /** The snapshots that have been handed out since, oldest first. */
  readonly #snapshots: { readonly index: LogIndex; readonly confState: ConfState }[] = [];

  /** @param confState the membership before the snapshot */
  constructor(storage: Storage, confState: ConfState) {
    this.#storage = storage;
    restore(this.#tracker, 1n, confState);
  }

  /** The membership that belongs in the storage now. */
  get confState(): ConfState {
    const firstIndex = this.#storage.firstIndex();
    const stored = this.#snapshots.findLast(({ index }) => index < firstIndex);
    return stored === undefined ? this.#tracker.toConfState() : copyConfState(stored.confState);
  }

  handOutSnapshot({ metadata }: Snapshot): void {
    if (metadata?.confState === undefined || this.#snapshots.at(-1)?.index === metadata.index) return;
    this.#snapshots.push({ index: metadata.index, confState: metadata.confState });
  }

  /** @throws ConfChangeError if the other nodes got that error for this change. */
  apply(change: ConfChangeV2): ConfState {
    changeTracker(this.#tracker, change, 1n);
    return this.confState;
  }
}
