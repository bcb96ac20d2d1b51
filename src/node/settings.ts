// What a node runs by: its options, checked and completed.

import { randomInt as cryptoRandomInt } from "node:crypto";
import type { Config } from "../core/config.js";
import { minOf } from "../core/types.js";
import { systemClock } from "./loop/system-clock.js";
import {
  completeLimits,
  completeTickInterval,
  leaseMs,
  type NodeLimits,
  type RaftNodeOptions,
  raftConfig,
  SILENT,
} from "./options.js";
import type { Clock, Logger } from "./ports.js";
import { safeLogger } from "./safe-logger.js";

export interface NodeSettings {
  readonly limits: NodeLimits;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly randomInt: (min: number, max: number) => number;
  /** Of the core. */
  readonly config: Config;
  readonly tickIntervalMs: number;
  readonly electionTimeoutMs: number;
  /** How long after asking a round that was confirmed no other node can lead; 0: no read is answered by a lease. */
  readonly leaseMs: number;
  readonly traceProposal?: RaftNodeOptions["traceProposal"];
}

/** @throws RaftNodeError `invalidArgument` naming the option. */
export function nodeSettings(options: RaftNodeOptions): NodeSettings {
  const { log, stateMachine, clock = systemClock, randomInt = cryptoRandomInt } = options;
  const limits = completeLimits(options.limits);
  const tickIntervalMs = completeTickInterval(options.tickIntervalMs);
  // A crash may lose the newest commit index, which is written lazily: then the state is ahead of it, and what
  // lies between is handed out again.
  const applied = minOf(stateMachine.appliedIndex, log.storage.initialState().hardState.commit);
  const config = raftConfig(options, applied, randomInt);
  return {
    logger: safeLogger(options.logger ?? SILENT),
    limits,
    clock,
    randomInt,
    config,
    tickIntervalMs,
    electionTimeoutMs: config.electionTick * tickIntervalMs,
    leaseMs: leaseMs(config, tickIntervalMs, options.leaseReads),
    traceProposal: options.traceProposal,
  };
}
