// Decides how much of the log compaction must retain for peers that are catching up from a snapshot. Compacting meanwhile would
// make the snapshot obsolete before it arrives, and under load every later one too. etcd pauses compaction for the same reason.
//
// It also retains what a peer misses during a restart, because a snapshot costs as much as the whole state.

import type { ProgressStatus } from "../../core/status.js";
import { type LogIndex, maxOf, minOf, type NodeId } from "../../core/types.js";

export interface LogRetentionOptions {
  /** Empty unless this node leads. */
  readonly progress: () => readonly ProgressStatus[];
  readonly isActive: (id: NodeId) => boolean;
  /** A peer that lags by at most this many entries has caught up, because they are always kept. */
  readonly keepEntries: number;
  /** Maximum number of entries retained for a peer, however slow it is. */
  readonly maxRetainedEntries: number;
}

export interface LogState {
  readonly firstIndex: LogIndex;
  readonly applied: LogIndex;
  /** The index of the newest complete snapshot. `pinnedIndex` is that of the snapshot being created. */
  readonly snapshotIndex: LogIndex;
  readonly pinnedIndex: LogIndex | undefined;
  /** The log has space for the entries of any peer that lags by at most this many. Default 0. */
  readonly maxLagEntries?: number | undefined;
}

export class LogRetention {
  /** Peers that needed a snapshot and have not caught up since. */
  readonly #catchingUp = new Set<NodeId>();

  constructor(private readonly options: LogRetentionOptions) {}

  /** Records that this peer needs a snapshot. */
  begin(to: NodeId): void {
    this.#catchingUp.add(to);
  }

  /** Returns the highest index that may be compacted, or undefined if no peer limits compaction. */
  limit(log: LogState): LogIndex | undefined {
    const peers = new Map(this.options.progress().map((peer) => [peer.id, peer]));
    for (const { id, state } of peers.values()) if (state === "Snapshot") this.#catchingUp.add(id);
    let limit: LogIndex | undefined;
    const oldest = maxOf(log.firstIndex - 1n, log.applied - BigInt(log.maxLagEntries ?? 0));
    for (const { matched } of peers.values()) {
      if (matched >= oldest && matched < log.applied) limit = minOf(limit ?? matched, matched);
    }
    for (const id of this.#catchingUp) {
      const peer = peers.get(id);
      if (peer === undefined || !this.options.isActive(id) || this.#hasCaughtUp(peer, log)) {
        this.#catchingUp.delete(id);
        continue;
      }
      const from = neededFrom(peer, log);
      if (from !== undefined) limit = minOf(limit ?? from, from);
    }
    return limit === undefined
      ? undefined
      : maxOf(limit, log.applied - BigInt(this.options.maxRetainedEntries));
  }

  #hasCaughtUp({ state, matched }: ProgressStatus, { applied }: LogState): boolean {
    return state === "Replicate" && matched + BigInt(this.options.keepEntries) >= applied;
  }
}

/** Returns undefined if the peer needs a snapshot that does not exist yet, whatever is retained. */
function neededFrom(peer: ProgressStatus, log: LogState): LogIndex | undefined {
  const isInLog = (index: LogIndex): boolean => index + 1n >= log.firstIndex;
  if (peer.state === "Snapshot") return peer.pendingSnapshot;
  if (isInLog(peer.matched)) return peer.matched;
  return isInLog(log.snapshotIndex) ? log.snapshotIndex : log.pinnedIndex;
}
