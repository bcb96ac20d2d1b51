// Gives the log of a new replica its initial members and state.

import { createHash } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import { type Snapshot, SnapshotMetadataSchema } from "../../gen/eraftpb_pb.js";
import type { MembershipRecord } from "../../gen/records/raft_pb.js";
import type { EntryId } from "../../raft/core/log/raft-log.js";
import { newConfState, newHardState } from "../../raft/core/messages.js";
import { type GroupId, maxOf } from "../../raft/core/types.js";
import { awaitsInitialState, bootstrapIdOf } from "../../raft/runtime/bootstrap/bootstrap-id.js";
import { bootstrapRecord, bootstrapSnapshot } from "../../raft/runtime/bootstrap/initialize.js";
import { BOOTSTRAP_INDEX, BOOTSTRAP_TERM } from "../../raft/runtime/membership/membership.js";
import type { DurableLog } from "../../raft/runtime/ports/log.js";
import type { SnapshotSink, SnapshotStore } from "../../raft/runtime/ports/snapshot-store.js";
import { roleOf } from "../group-zero.js";
import type { GroupBootstrap, SnapshotBody } from "./group-startup.js";

const BEGINNING = { index: BOOTSTRAP_INDEX, term: BOOTSTRAP_TERM, currentTerm: BOOTSTRAP_TERM };

/** Returns the initial members if there is no initial state, in which case a new log can be created with them in one write. */
export function emptyBootstrap({ members, state }: GroupBootstrap): MembershipRecord | undefined {
  return members.length === 0 || state !== undefined ? undefined : bootstrapRecord(members);
}

/** Does nothing if the replica has started already, or has returned to this process and must get its state from the leader. */
export async function bootstrapIfNew(
  id: GroupId,
  log: DurableLog,
  snapshots: SnapshotStore,
  begin: GroupBootstrap,
): Promise<void> {
  if (begin.members.length === 0) return;
  const { confState, awaitedIndex, bootstrapId } = log.membership;
  const isBlank = (confState?.voters.length ?? 0) === 0 && awaitedIndex === undefined;
  // A member of group 0 can only have voted with a blank log if it is waiting to join an existing cluster.
  const isNew = isBlank && (!roleOf(id).definesCluster || !hasVoted(log));
  const lacksState = begin.state !== undefined && awaitsInitialState(bootstrapId, log.storage.lastIndex());
  if (isNew || lacksState)
    await bootstrapLog(log, snapshots, bootstrapRecord(begin.members, begin.isSplit), begin);
}

function hasVoted({ storage }: DurableLog): boolean {
  const { term, vote } = storage.initialState().hardState;
  return term !== 0n || vote !== 0n;
}

/**
 * Starts the log with the group's first snapshot, as if the leader had sent it. This is also correct if the member voted before
 * it learned the group's initial state.
 */
async function bootstrapLog(
  log: DurableLog,
  snapshots: SnapshotStore,
  record: MembershipRecord,
  { state, stateId, position = BEGINNING }: GroupBootstrap,
): Promise<void> {
  const snapshot =
    state === undefined
      ? bootstrapSnapshot(record)
      : await firstSnapshot(snapshots, record, state, stateId, position);
  const { term, vote, commit } = log.storage.initialState().hardState;
  const hardState = newHardState(maxOf(term, position.currentTerm), vote, maxOf(commit, position.index));
  await log.append({ snapshot, entries: [], hardState, mustSync: true });
}

/** After a crash the snapshot is simply written again, because the log only starts once it is complete. */
function firstSnapshot(
  snapshots: SnapshotStore,
  record: MembershipRecord,
  state: SnapshotBody,
  stateId: string | undefined,
  { index, term }: EntryId,
): Promise<Snapshot> {
  const { confState = newConfState() } = record;
  const metadata = create(SnapshotMetadataSchema, { index, term, confState });
  const membership = { ...record, index };
  return snapshots.create(metadata, membership, async (sink: SnapshotSink) => {
    const digest = createHash("sha256");
    for await (const chunk of state instanceof Uint8Array ? [state] : state) {
      await sink(chunk);
      if (stateId === undefined) digest.update(chunk);
    }
    // A stream can be read only once, so the id is set here. That is early enough: the file's metadata follows its body.
    membership.bootstrapId = bootstrapIdOf(confState, stateId ?? digest.digest("hex"));
  });
}
