// The first step of opening a group: opens its snapshots, log and state machine.

import { createHash } from "node:crypto";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { newConfState, newHardState } from "../../core/messages.js";
import { maxOf } from "../../core/types.js";
import { SnapshotMetadataSchema } from "../../gen/eraftpb_pb.js";
import type { MembershipRecord } from "../../gen/records_pb.js";
import { awaitsInitialState, bootstrapIdOf } from "../../node/membership/bootstrap-id.js";
import { bootstrapRecord, bootstrapSnapshot } from "../../node/membership/initialize.js";
import { BOOTSTRAP_INDEX, BOOTSTRAP_TERM } from "../../node/membership/membership.js";
import { completeCompaction } from "../../node/options.js";
import type { Snapshot, SnapshotSink, StateMachine } from "../../node/ports.js";
import type { GroupLog } from "../../storage/group-log.js";
import { SnapshotFiles } from "../../storage/snapshots/snapshot-files.js";
import type { StoreRules } from "../access.js";
import { groupFolder } from "../host/host-folder.js";
import { invalid } from "../node-options.js";
import type { GroupBootstrap, GroupStartup, SnapshotBody } from "./group-startup.js";

export interface GroupStorage<M extends StateMachine> {
  readonly log: GroupLog;
  readonly snapshots: SnapshotFiles;
  readonly stateMachine: M;
  /** The access rules that the store adds. */
  readonly rules: StoreRules | undefined;
  /** Transfers ownership to the caller, which must then close the storage. */
  readonly release: () => void;
}

/** @throws StorageFault, RaftNodeError `invalidArgument`, or any error that `options.stateMachine` throws */
export async function openStorage<M extends StateMachine>({
  id,
  host,
  options,
  begin,
  cleanup,
  logger,
}: GroupStartup<M>): Promise<GroupStorage<M>> {
  const folder = groupFolder(host.options.dataDir, id);
  const snapshots = await SnapshotFiles.open(join(folder, "snapshots"), {
    space: host.snapshotSpace,
    // `stateMachine` is set by then: no snapshot is received before the node runs.
    isStateOnDisk: () => stateMachine.inMemory !== true,
    canDropLatest: (index) => {
      const { snapshots: made } = completeCompaction(options.compaction, stateMachine.inMemory);
      return made === "onDemand" && stateMachine.durableIndex >= index;
    },
    createFolderLater: id !== 0n,
    onDamaged: (error) => logger.warn({ error }, "ignored a damaged snapshot file"),
  });
  const bootstrap = begin.members.length === 0 ? undefined : bootstrapRecord(begin.members);
  const hasState = begin.state !== undefined;
  const log = await host.logs.openGroup(id, { snapshots, bootstrap: hasState ? undefined : bootstrap });
  const keepLogOpen = cleanup.add(() => log.close());
  // A member of group 0 can only have voted with a blank log if it is waiting to join an existing cluster.
  const isReturning = log.membership.awaitedIndex !== undefined;
  const isNew = log.isBlank && !isReturning && (id !== 0n || !hasVoted(log));
  const lacksState = hasState && awaitsInitialState(log.membership.bootstrapId, log.storage.lastIndex());
  if (bootstrap !== undefined && (isNew || lacksState)) {
    await bootstrapLog(log, snapshots, bootstrap, begin);
  }
  const stateMachine = await options.stateMachine(join(folder, options.stateDir ?? "state"));
  if (typeof stateMachine?.appliedIndex !== "bigint") {
    throw invalid(
      "stateMachine did not return a state machine: wrap a plain state in new MemoryStateMachine(state)",
    );
  }
  const keepStateMachineOpen = cleanup.add(() => stateMachine.close());
  const release = (): void => {
    keepLogOpen();
    keepStateMachineOpen();
  };
  return { log, snapshots, stateMachine, rules: options.storeRules?.(stateMachine), release };
}

function hasVoted({ storage }: GroupLog): boolean {
  const { term, vote } = storage.initialState().hardState;
  return term !== 0n || vote !== 0n;
}

/**
 * Starts the log with the group's first snapshot, as if the leader had sent it. This is also correct if the member voted before
 * it learned the group's initial state.
 */
async function bootstrapLog(
  log: GroupLog,
  snapshots: SnapshotFiles,
  record: MembershipRecord,
  { state, stateId }: GroupBootstrap,
): Promise<void> {
  const snapshot =
    state === undefined ? bootstrapSnapshot(record) : await firstSnapshot(snapshots, record, state, stateId);
  const { term, vote, commit } = log.storage.initialState().hardState;
  const hardState = newHardState(maxOf(term, BOOTSTRAP_TERM), vote, maxOf(commit, BOOTSTRAP_INDEX));
  await log.append({ snapshot, entries: [], hardState, mustSync: true });
}

/** After a crash the snapshot is simply written again, because the log only starts once it is complete. */
function firstSnapshot(
  snapshots: SnapshotFiles,
  record: MembershipRecord,
  state: SnapshotBody,
  stateId: string | undefined,
): Promise<Snapshot> {
  const { confState = newConfState() } = record;
  const metadata = create(SnapshotMetadataSchema, {
    index: BOOTSTRAP_INDEX,
    term: BOOTSTRAP_TERM,
    confState,
  });
  const membership = { ...record };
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
