// Tells the peers how far this node has applied, and whether it is fit to lead. Leaders choose their successors by that.

import type { Message } from "../../../gen/eraftpb_pb.js";
import type { RaftLog } from "../../core/log/raft-log.js";
import type { MessageHooks } from "../message-hooks.js";
import { markApplied, markDeclinesLeadership, markLagging, markRestoring } from "../signals.js";
import type { ApplyLag } from "./apply-lag.js";

export interface FitnessReportParts {
  readonly log: Pick<RaftLog, "applied" | "committed" | "isRestoring">;
  readonly applyLag: Pick<ApplyLag, "furthestApplied" | "lags">;
  /** Whether leaders may transfer leadership to this node. */
  readonly isEligibleAsLeader: () => boolean;
}

export class FitnessReport implements MessageHooks {
  constructor(private readonly parts: FitnessReportParts) {}

  mark(messages: readonly Message[]): void {
    const { log, applyLag, isEligibleAsLeader } = this.parts;
    if (log.isRestoring) markRestoring(messages, log.applied);
    if (!isEligibleAsLeader()) markDeclinesLeadership(messages);
    else if (applyLag.lags()) markLagging(messages, log.committed - log.applied);
    markApplied(messages, applyLag.furthestApplied);
  }
}
