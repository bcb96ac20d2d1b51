// Creates the parts that work on the state machine: they apply entries, take snapshots and compare states.

import type { GroupQueue } from "../../shared/group-queue.js";
import { Applier } from "../apply/applier.js";
import type { Comparison, ComparisonParts } from "../comparison/comparison.js";
import { createComparison } from "../comparison/create-comparison.js";
import type { Standing } from "../comparison/standing.js";
import { ApplyHandler } from "../loop/apply-handler.js";
import type { PeerTransport } from "../ports/transport.js";
import type { Receipts } from "../receipts/receipts.js";
import type { Requests } from "../requests/requests.js";
import { IndexJump } from "../snapshots/index-jump.js";
import { openBody, restoreFrom } from "../snapshots/snapshot-bodies.js";
import type { Snapshotting } from "../snapshots/snapshotting.js";
import type { SlownessMonitor } from "../status/slowness-monitor.js";
import { createSnapshotting } from "./create-snapshotting.js";
import type { NodeBase, NodeOwner } from "./node-base.js";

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
