// Creates a node's state from its storage, and updates it as entries become durable and are applied.

import { restore as restoreConf } from "../confchange/restore.js";
import type { Config } from "../config.js";
import { ConfigInvalid, InvariantViolation } from "../errors.js";
import { type EntryId, RaftLog } from "../log/raft-log.js";
import type { GetEntriesContext, InitialState, Storage } from "../log/storage.js";
import { ProgressTracker } from "../tracker/progress-tracker.js";
import { type LogIndex, maxOf, NO_NODE } from "../types.js";
import { maybeLeaveJoint } from "./membership/leave-joint.js";
import { refreshPromotable } from "./membership/membership.js";
import { Outbox } from "./outbox.js";
import { maybeCommit } from "./replication/commit.js";
import {
  broadcastAppend,
  sendAppend,
  sendAppendAggressively,
  shouldBroadcastCommit,
} from "./replication/replication.js";
import { hardStateAtStart } from "./restart.js";
import { becomeFollower } from "./roles.js";
import type { RaftState } from "./state.js";

/**
 * Creates a follower without a leader, in the term recorded in its storage.
 * @throws InvariantViolation when the storage is inconsistent.
 */
export function createRaft(config: Config, storage: Storage, initial: InitialState): RaftState {
  const { hardState, confState } = initial;
  const log = new RaftLog(storage, config.applied);
  if (hardState.commit > log.lastIndex()) {
    throw new InvariantViolation(
      `the hard state's commit ${hardState.commit} is beyond the end of the log, ${log.lastIndex()}: the storage ` +
        "has lost entries, or mixes two nodes' files",
    );
  }
  const { term, vote, commit } = hardStateAtStart(hardState, log, config);
  log.committed = commit;
  const raft: RaftState = {
    id: config.id,
    settings: { ...config },
    log,
    tracker: new ProgressTracker(config.maxInflightMsgs, config.maxInflightBytes),
    outbox: new Outbox(),
    readStates: [],
    term,
    vote,
    role: { kind: "follower", leader: NO_NODE },
    electionElapsed: 0,
    randomizedElectionTimeout: 0,
    earlyElection: undefined,
    ticksSinceStart: 0,
    pendingRequestSnapshot: 0n,
    wantsSnapshot: false,
    needsSnapshot: false,
    promotable: false,
    defersElections: false,
  };
  restoreConf(raft.tracker, maxOf(log.lastIndex(), 1n), confState);
  refreshPromotable(raft);
  becomeFollower(raft, raft.term, NO_NODE);
  if (!(raft.randomizedElectionTimeout >= 0)) {
    throw new ConfigInvalid(
      `randomInt(min, max) must return a number, got ${raft.randomizedElectionTimeout}`,
    );
  }
  return raft;
}

/** Records that the log is durable up to this entry, unless it has been replaced since. raft-rs: `on_persist_entries`. */
export function entriesPersisted(raft: RaftState, last: EntryId): void {
  if (!raft.log.maybePersist(last.index, last.term) || raft.role.kind !== "leader") return;
  const own = raft.tracker.get(raft.id);
  if (own?.maybeUpdate(last.index) !== true) return;
  if (maybeCommit(raft, raft.role) && shouldBroadcastCommit(raft, raft.role)) broadcastAppend(raft);
}

/** Records that the snapshot is durable. raft-rs: `on_persist_snap`. */
export function snapshotPersisted(raft: RaftState, index: LogIndex): void {
  raft.log.maybePersistSnapshot(index);
}

/** Records that the state machine has applied everything up to `index`. raft-rs: `commit_apply`. */
export function applied(raft: RaftState, index: LogIndex): void {
  raft.log.appliedTo(index);
  if (raft.role.kind === "leader") maybeLeaveJoint(raft, raft.role);
}

/**
 * Resumes replication after the storage has fetched entries. Does nothing if this node no longer leads in that term or the peer
 * was removed. raft-rs: `on_entries_fetched`.
 */
export function entriesFetched(raft: RaftState, context: GetEntriesContext): void {
  if (!context.canAsync) throw new InvariantViolation(`a read for ${context.purpose} was never asynchronous`);
  if (raft.role.kind !== "leader" || raft.term !== context.term) return;
  if (context.aggressively) sendAppendAggressively(raft, context.to);
  else sendAppend(raft, context.to);
}
