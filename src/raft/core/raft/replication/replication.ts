// The messages that a leader initiates: appends, heartbeats, and snapshots for peers that cannot catch up from the log.

import { type Entry, type Message, MessageType } from "../../../../gen/eraftpb_pb.js";
import { InvariantViolation, StorageError } from "../../errors.js";
import type { GetEntriesContext } from "../../log/storage.js";
import { copySnapshot, entriesSize, NO_BYTES, newMessage, snapshotPosition } from "../../messages.js";
import type { Progress } from "../../tracker/progress.js";
import { type LogIndex, minOf, type NodeId, type Term } from "../../types.js";
import { hasPendingConfChange } from "../membership/proposed-changes.js";
import { send } from "../outbox.js";
import { encodeToken } from "../reads/read-queue.js";
import { emitTrace, type LeaderRole, type RaftState } from "../state.js";

/** Sends the entries that `to` lacks. If it lacks none, sends an empty append, which still carries the commit index. */
export function sendAppend(raft: RaftState, to: NodeId): void {
  const progress = raft.tracker.get(to);
  if (progress !== undefined) maybeSendAppend(raft, to, progress, true, false);
}

/** Sends appends with entries until the peer's window is full or it has everything. */
export function sendAppendAggressively(raft: RaftState, to: NodeId): void {
  const progress = raft.tracker.get(to);
  if (progress === undefined) return;
  while (maybeSendAppend(raft, to, progress, false, true));
}

export function broadcastAppend(raft: RaftState): void {
  for (const id of raft.tracker.ids()) if (id !== raft.id) sendAppend(raft, id);
}

/** Sends every peer the entries that it lacks, but no empty appends. raft-rs: the probe of `post_conf_change`. */
export function broadcastEntries(raft: RaftState): void {
  for (const id of raft.tracker.ids()) {
    const progress = raft.tracker.get(id);
    if (id !== raft.id && progress !== undefined) maybeSendAppend(raft, id, progress, false, false);
  }
}

/**
 * Sends one append or snapshot, if flow control allows it. raft-rs: `maybe_send_append`.
 * @returns whether something was sent.
 */
function maybeSendAppend(
  raft: RaftState,
  to: NodeId,
  progress: Progress,
  allowEmpty: boolean,
  aggressively: boolean,
): boolean {
  if (progress.isPaused()) return false;
  if (progress.pendingRequestSnapshot !== 0n) return sendSnapshot(raft, to, progress);
  const previousIndex = progress.nextIdx - 1n;
  const previousTerm = raft.log.maybeTerm(previousIndex);
  // The next index is never beyond the log, so a missing term means that the entry was compacted.
  if (previousTerm === undefined) return sendSnapshot(raft, to, progress);
  // An empty append is sent even if the window is full, because its response reveals lost messages.
  const entries = progress.inflights.full() ? NO_ENTRIES : readEntries(raft, to, progress, aggressively);
  if (entries === undefined) return false;
  if (entries === "compacted") return sendSnapshot(raft, to, progress);
  if (entries.length === 0 && !allowEmpty) return false;
  const bytes = entriesSize(entries);
  if (raft.settings.batchAppend && addToOpenAppend(raft, to, progress, entries, bytes)) return true;
  const message = emptyAppend(raft, to, previousIndex, previousTerm);
  message.entries = [...entries];
  progress.sentEntries(entries.length, bytes);
  send(raft, message);
  if (raft.settings.batchAppend) raft.outbox.keepOpen({ message, bytes });
  return true;
}

/**
 * Repeats the probe in flight without its entries, and leaves the peer paused. If the probe was lost, the response to this one
 * takes its place. Only the empty entry that begins a term is kept: a peer that was restored from another history has committed a
 * different one there, and would otherwise acknowledge its whole commit index.
 * @returns false if no probe is in flight, or the peer needs a snapshot or stored entries instead.
 */
export function repeatProbeWithoutEntries(raft: RaftState, to: NodeId, progress: Progress): boolean {
  const isInFlight = progress.state === "Probe" && progress.paused && progress.inflights.capacity > 0;
  if (!isInFlight || progress.pendingRequestSnapshot !== 0n) return false;
  const previousIndex = progress.nextIdx - 1n;
  const previousTerm = raft.log.maybeTerm(previousIndex);
  if (previousTerm === undefined) return false;
  const beginsTerm = raft.log.maybeTerm(progress.nextIdx) !== previousTerm;
  const entries = beginsTerm ? readEntries(raft, to, progress, false, 0) : NO_ENTRIES;
  if (entries === undefined || entries === "compacted") return false;
  const message = emptyAppend(raft, to, previousIndex, previousTerm);
  message.entries = [...entries];
  send(raft, message);
  return true;
}

function emptyAppend(raft: RaftState, to: NodeId, previousIndex: LogIndex, previousTerm: Term): Message {
  const message = newMessage(MessageType.MsgAppend, to);
  message.index = previousIndex;
  message.logTerm = previousTerm;
  message.commit = raft.log.committed;
  return message;
}

const NO_ENTRIES: readonly Entry[] = [];

/** Returns undefined while the storage fetches the entries. `onEntriesFetched` then resumes sending. */
function readEntries(
  raft: RaftState,
  to: NodeId,
  progress: Progress,
  aggressively: boolean,
  maxBytes: number = raft.settings.maxSizePerMsg,
): readonly Entry[] | undefined | "compacted" {
  const { log, term } = raft;
  if (progress.nextIdx > log.lastIndex()) return NO_ENTRIES;
  const context: GetEntriesContext = { canAsync: true, purpose: "sendAppend", to, term, aggressively };
  try {
    return log.entriesFrom(progress.nextIdx, maxBytes, context);
  } catch (error) {
    if (error instanceof StorageError && error.code === "logTemporarilyUnavailable") return undefined;
    if (error instanceof StorageError && error.code === "compacted") return "compacted";
    throw error;
  }
}

/**
 * Adds entries to a MsgAppend in the outbox if they directly follow its entries and fit. raft-rs: `try_batching`, which ignores
 * the size limit.
 */
function addToOpenAppend(
  raft: RaftState,
  to: NodeId,
  progress: Progress,
  entries: readonly Entry[],
  bytes: number,
): boolean {
  const open = raft.outbox.openAppend(to);
  if (open === undefined) return false;
  const { message } = open;
  const follows = message.index + BigInt(message.entries.length) === progress.nextIdx - 1n;
  if (!follows || open.bytes + bytes > raft.settings.maxSizePerMsg) return false;
  for (const entry of entries) message.entries.push(entry);
  open.bytes += bytes;
  message.commit = raft.log.committed;
  if (open.bytes === bytes) progress.sentEntries(entries.length, bytes);
  else progress.addedToLastAppend(entries.length, bytes);
  return true;
}

function sendSnapshot(raft: RaftState, to: NodeId, progress: Progress): boolean {
  // Do not build and send a snapshot for a peer that is not responding.
  if (!progress.recentActive) return false;
  let snapshot: ReturnType<typeof raft.log.snapshot>;
  try {
    snapshot = raft.log.snapshot(progress.pendingRequestSnapshot, to);
  } catch (error) {
    if (error instanceof StorageError && error.code === "snapshotTemporarilyUnavailable") return false;
    throw error;
  }
  const { index, term } = snapshotPosition(snapshot);
  if (index === 0n) throw new InvariantViolation("the storage returned an empty snapshot");
  progress.becomeSnapshot(index);
  emitTrace(raft, { type: "snapshotSent", to, index, term });
  send(raft, newMessage(MessageType.MsgSnapshot, to, { snapshot: copySnapshot(snapshot) }));
  return true;
}

/** Sends a heartbeat to every peer. If reads or a lease need confirming, it carries a token for the peers to echo. */
export function broadcastHeartbeat(raft: RaftState, leader: LeaderRole): void {
  const token =
    raft.settings.readOnlyOption === "leaseBased"
      ? leader.reads.beginLeaseRound(leader.ticks, 2 * raft.settings.electionTick)
      : leader.reads.roundToken();
  for (const id of raft.tracker.ids()) {
    const progress = raft.tracker.get(id);
    if (id === raft.id || progress === undefined) continue;
    const message = newMessage(MessageType.MsgHeartbeat, id);
    // A peer must not try to commit beyond the entries that it is known to hold.
    message.commit = minOf(progress.matched, raft.log.committed);
    message.context = token === undefined ? NO_BYTES : encodeToken(token);
    send(raft, message);
  }
}

/** Whether a new commit index should be broadcast in messages of its own. */
export function shouldBroadcastCommit(raft: RaftState, leader: LeaderRole): boolean {
  return !raft.settings.skipBcastCommit || hasPendingConfChange(raft, leader);
}
