// Creates the parts that judge whether a node can serve, and that give up its leadership if it cannot.

import type { Standing } from "../comparison/standing.js";
import { ApplyLag } from "../health/apply-lag.js";
import type { PendingWrite } from "../health/disk-lag.js";
import { Health, LateWrites } from "../health/health.js";
import { ProgressMonitor } from "../health/progress.js";
import type { ElectionGrace } from "../leadership/election-grace.js";
import { AutomaticTransfer } from "../requests/automatic-transfer.js";
import type { Requests } from "../requests/requests.js";
import type { Impairment } from "../status/impairment.js";
import type { NodeBase } from "./node-base.js";
import type { StateParts } from "./state-parts.js";

export interface Monitors {
  readonly automaticTransfer: AutomaticTransfer;
  readonly applyLag: ApplyLag;
  readonly health: Health;
  readonly progress: ProgressMonitor;
  /** Why a running node cannot serve, if so. */
  readonly impairment: () => Impairment | undefined;
}

interface Needs {
  readonly requests: Requests;
  readonly standing: Standing;
  readonly grace: ElectionGrace;
  readonly state: () => StateParts;
  readonly writes: () => readonly PendingWrite[];
  readonly isAsleep: () => boolean;
}

export function createMonitors(base: NodeBase, needs: Needs): Monitors {
  const { requests, standing, grace, state, writes, isAsleep } = needs;
  const { options } = base;
  const { log } = base.node.raft;
  const automaticTransfer = new AutomaticTransfer(base, requests.transfers, isAsleep);
  const applyLag = new ApplyLag(base, log);
  const health = new Health(base, {
    log,
    standing,
    automaticTransfer,
    lateWrites: new LateWrites(base, requests.proposals, applyLag),
    writes,
    isWaitingForThread: () => options.log.isWaitingForThread === true,
    applyStartedMs: () => state().applier.applyStartedMs,
    applying: () => options.applyGuard?.hold?.operation ?? state().applier.operation,
    snapshotting: () => state().snapshotting.operation,
  });
  const impairment = (): Impairment | undefined => {
    if (base.state !== "running") return undefined;
    return options.applyGuard?.hold?.impairment ?? health.impairment;
  };
  const progress = new ProgressMonitor(base, {
    reads: requests.reads,
    applyLag,
    impairment,
    applying: () => state().applier.operation,
    isWriting: () => writes().length > 0,
    log,
    liveness: options.liveness,
    graceMs: () => grace.ms,
  });
  return { automaticTransfer, applyLag, health, progress, impairment };
}
