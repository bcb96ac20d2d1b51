// Connects a node's snapshots with its log, its state machine and its peers.

import type { Status } from "../../core/status.js";
import type { LogIndex } from "../../core/types.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";
import { completeCompaction } from "../options.js";
import type { PeerTransport } from "../ports/transport.js";
import type { RuntimeOptions } from "../runtime-options.js";
import type { CompactionOptions } from "../snapshots/compaction-options.js";
import { SnapshotWorth } from "../snapshots/snapshot-worth.js";
import { Snapshotting, type SnapshottingParts } from "../snapshots/snapshotting.js";
import type { EventHub } from "../status/events.js";

/** A peer that stays silent for longer than this after a snapshot is taken for lost. */
const MAX_BLOCKING_RESTORE_MS = 30_000;

interface SnapshottingContext extends NodeContext {
  readonly options: Pick<
    RuntimeOptions,
    "log" | "stateMachine" | "snapshots" | "compaction" | "groupCount" | "keyedWrites"
  >;
  readonly peers: Pick<Peers, "membership" | "isActive" | "silentMs">;
  readonly events: Pick<EventHub, "emit">;
  readonly applied: LogIndex;
  coreStatus(): Status;
}

export function createSnapshotting(
  context: SnapshottingContext,
  applier: SnapshottingParts["applier"],
  transport: () => Pick<PeerTransport, "isDown">,
): Snapshotting {
  const { options, peers, events } = context;
  const { log, stateMachine, snapshots, compaction } = options;
  const completed = (): CompactionOptions => completeCompaction(compaction, stateMachine.inMemory);
  const atStart = { inMemory: stateMachine.inMemory, compaction: completed() };
  let afterMigration: CompactionOptions | undefined;
  return new Snapshotting(context, {
    log,
    snapshots,
    stateMachine,
    applier,
    receipts: options.keyedWrites?.receipts,
    membership: () => peers.membership,
    applied: context.applied,
    progress: () => (context.isLeader ? (context.coreStatus().progress ?? []) : []),
    isActive: (id) => peers.isActive(id),
    mayBeBlocked: (id) => peers.silentMs(id) < MAX_BLOCKING_RESTORE_MS && transport().isDown?.(id) !== true,
    compaction: {
      ...atStart.compaction,
      // A migration can move the state from memory to disk.
      get snapshots() {
        if (stateMachine.inMemory === atStart.inMemory) return atStart.compaction.snapshots;
        afterMigration ??= completed();
        return afterMigration.snapshots;
      },
    },
    // An application that has chosen the length of its log gets no longer one.
    worth: compaction?.afterEntries === undefined ? new SnapshotWorth(options.groupCount) : undefined,
    created: ({ metadata }) =>
      events.emit("snapshot", { kind: "created", index: metadata?.index ?? 0n, term: metadata?.term ?? 0n }),
  });
}
