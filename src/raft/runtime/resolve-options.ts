// A node's options after validation, with the defaults filled in.

import { randomInt as cryptoRandomInt } from "node:crypto";
import type { Clock } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";
import { systemClock } from "../../util/system-clock.js";
import type { Config } from "../core/config.js";
import { maxOf, minOf } from "../core/types.js";
import { DEFAULT_LOGGER } from "../shared/default-logger.js";
import type { InternalOptions } from "./internal-options.js";
import { completeLimits, completeTickInterval, leaseMs, type NodeLimits, raftConfig } from "./options.js";
import { safeLogger } from "./safe-logger.js";

export interface NodeSettings {
  readonly limits: NodeLimits;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly randomInt: (min: number, max: number) => number;
  /** The core's configuration. */
  readonly config: Config;
  readonly tickIntervalMs: number;
  readonly electionTimeoutMs: number;
  /** How long after the start of a confirmed round no other node can lead. 0 without lease reads. */
  readonly leaseMs: number;
  readonly traceProposal?: InternalOptions["traceProposal"];
}

/** @throws RaftNodeError `invalidArgument` naming the option. */
export function resolveOptions(options: InternalOptions): NodeSettings {
  const { log, stateMachine, clock = systemClock, randomInt = cryptoRandomInt } = options;
  const limits = completeLimits(options.limits);
  const tickIntervalMs = completeTickInterval(options.tickIntervalMs);
  // The commit index is written lazily, so a crash can leave the state ahead of it. The core then delivers the entries in between
  // again.
  const committed = maxOf(log.storage.initialState().hardState.commit, log.storage.firstIndex() - 1n);
  const applied = minOf(stateMachine.appliedIndex, committed);
  const config = raftConfig(options, applied, randomInt);
  return {
    logger: safeLogger(options.logger ?? DEFAULT_LOGGER),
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
