// Creates the parts that work on the state machine: they apply entries, take snapshots and compare states.

import type { Status } from "../../core/status.js";
import type { LogIndex } from "../../core/types.js";
import type { GroupQueue } from "../../shared/group-queue.js";
import { Applier } from "../apply/applier.js";
import type { Comparison, ComparisonParts } from "../comparison/comparison.js";
import { createComparison } from "../comparison/create-comparison.js";
import type { Standing } from "../comparison/standing.js";
import type { InternalOptions } from "../internal-options.js";
import { ApplyHandler } from "../loop/apply-handler.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";
import { completeCompaction } from "../options.js";
import type { PeerTransport } from "../ports/transport.js";
import type { Receipts } from "../receipts/receipts.js";
import type { Requests } from "../requests/requests.js";
import type { CompactionOptions } from "../snapshots/compaction-options.js";
import { IndexJump } from "../snapshots/index-jump.js";
import { openBody, restoreFrom } from "../snapshots/snapshot-bodies.js";
import { SnapshotWorth } from "../snapshots/snapshot-worth.js";
import { Snapshotting, type SnapshottingParts } from "../snapshots/snapshotting.js";
import type { EventHub } from "../status/events.js";
import type { SlownessMonitor } from "../status/slowness-monitor.js";
import type { NodeBase, NodeOwner } from "./node-base.js";

/** A peer that stays silent for longer than this after a snapshot is taken for lost. */
const MAX_BLOCKING_RESTORE_MS = 30_000;

export interface StateParts {
  readonly applyHandler: ApplyHandler;
  readonly applier: Applier;
  readonly snapshotting: Snapshotting;
  readonly indexJump: IndexJump;
  /** Undefined if this replica does not compare its state with the other members. */
  readonly comparison: Comparison | undefined;
}

interface Needs extends Pick<NodeOwner, "failState">, Pick<ComparisonParts, "send"> {
  readonly requests: Requests;
  readonly standing: Standing;
  readonly queue: GroupQueue | undefined;
  readonly applyMonitor: SlownessMonitor;
  readonly transport: () => Pick<PeerTransport, "isDown">;
  readonly takeReadys: () => void;
}

export function createStateParts(base: NodeBase, needs: Needs): StateParts {
  const { requests, standing, queue, applyMonitor, failState, transport, send, takeReadys } = needs;
  const { clock, metrics, node, options, peers, settings } = base;
  const { log, stateMachine, snapshots } = options;
  const applyHandler: ApplyHandler = new ApplyHandler(base, {
    requests,
    standing,
    snapshotting: () => snapshotting,
    comparison: () => comparison,
    takeReadys,
  });
  const applier = new Applier(
    { clock, metrics, fail: failState },
    {
      node,
      log,
      stateMachine,
      membership: () => peers.membership,
      openBody: (snapshot) => openBody(snapshot, snapshots),
      restore: (snapshot, body) => restoreFrom(snapshot, body, stateMachine, receiptsOf(base)),
      observer: applyHandler,
      maxBatchEntries: settings.limits.maxApplyBatchEntries,
      applyMonitor,
      guard: options.applyGuard,
    },
  );
  const snapshotting = createSnapshotting(base, applier, transport);
  const comparison = createComparison(base, { node, applier, standing, send, queue });
  const indexJump = new IndexJump(base, {
    stateMachine,
    snapshots,
    snapshotting,
    applier,
    standing,
    failState,
  });
  return { applyHandler, applier, snapshotting, indexJump, comparison };
}

/** The node may end during the import, and must not call its state machine then. The next start restores the state. */
function receiptsOf(base: NodeBase): Pick<Receipts, "import"> | undefined {
  const receipts = base.options.keyedWrites?.receipts;
  if (receipts === undefined) return undefined;
  return {
    async import(index, body) {
      await receipts.import(index, body);
      if (base.hasEnded) throw new Error("the node stopped while it imported the receipts of a snapshot");
    },
  };
}

interface SnapshottingContext extends NodeContext {
  readonly options: Pick<
    InternalOptions,
    "log" | "stateMachine" | "snapshots" | "compaction" | "groupCount" | "keyedWrites"
  >;
  readonly peers: Pick<Peers, "membership" | "isActive" | "silentMs">;
  readonly events: Pick<EventHub, "emit">;
  readonly applied: LogIndex;
  coreStatus(): Status;
}

/** Connects a node's snapshots with its log, its state machine and its peers. */
function createSnapshotting(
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
