// Publishes what a node waits for, in its status and in its log. Only a long wait is a warning, because nodes start at different
// times.

import type { WithInternals } from "../../raft/runtime/node-internals.js";
import type { Clock } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";
import { SLOW_LEARNER_WARNING } from "./advice.js";
import type { Wait } from "./ports.js";

export const ELECTION_TIMEOUTS_BEFORE_WARNING = 5;
export const REPEAT_WARNING_MS = 60_000;
const ELECTION_TIMEOUTS_TO_CATCH_UP = 60;

export class WaitLog {
  #reason: string | undefined;
  /** When the next warning is due. Undefined while the node makes progress. */
  #warnAtMs: number | undefined;
  /** When to warn that this learner has not caught up. It is reset only when the node waits for nothing, not by a new reason. */
  #warnOfLagAtMs: number | undefined;

  constructor(
    private readonly node: { readonly electionTimeoutMs: number } & WithInternals<"reportWaiting">,
    private readonly clock: Pick<Clock, "nowMs">,
    private readonly logger: Logger,
  ) {}

  report(wait: Wait | undefined): void {
    const { node, clock, logger } = this;
    const reason = wait?.reason;
    const isNew = reason !== this.#reason;
    this.#reason = reason;
    node.internals.reportWaiting(reason);
    if (reason === undefined || wait?.isProgressing) this.#warnAtMs = undefined;
    if (reason === undefined) {
      this.#warnOfLagAtMs = undefined;
      return;
    }
    if (isNew) logger.info({}, reason);
    if (wait?.isCatchingUp) this.#warnIfLagLasts();
    if (wait?.isProgressing) return;
    const dueMs = clock.nowMs() + ELECTION_TIMEOUTS_BEFORE_WARNING * node.electionTimeoutMs;
    // A new reason need not wait for `REPEAT_WARNING_MS`. It never postpones a warning, or changing reasons would never cause one.
    this.#warnAtMs = Math.min(this.#warnAtMs ?? dueMs, isNew ? dueMs : Number.POSITIVE_INFINITY);
    if (clock.nowMs() < this.#warnAtMs) return;
    this.#warnAtMs = clock.nowMs() + REPEAT_WARNING_MS;
    logger.warn({ needsAction: true }, reason);
  }

  #warnIfLagLasts(): void {
    const { node, clock, logger } = this;
    this.#warnOfLagAtMs ??= clock.nowMs() + ELECTION_TIMEOUTS_TO_CATCH_UP * node.electionTimeoutMs;
    if (clock.nowMs() < this.#warnOfLagAtMs) return;
    this.#warnOfLagAtMs = clock.nowMs() + REPEAT_WARNING_MS;
    logger.warn({ needsAction: true }, SLOW_LEARNER_WARNING);
  }
}
