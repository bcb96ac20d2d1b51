// Counts the failures with one peer by class, keeps the last one, and logs them without flooding. The first of each class is
// logged immediately, then at most one line per interval with the number suppressed. The limit also holds for a peer that
// alternately accepts and refuses calls.

import { classifyFailure, describeError, type FailureClass } from "../../../rpc/transport-errors.js";
import type { Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import type { NodeId } from "../../core/types.js";

/** A restart of the peer takes less. */
const NEEDS_ACTION_AFTER_MS = 60_000;

export interface FailureLogOptions {
  readonly peer: NodeId;
  readonly address: string;
  readonly logger: Logger;
  readonly clock: Clock;
  readonly logIntervalMs: number;
}

export class FailureLog {
  readonly #options: FailureLogOptions;
  readonly #counts = new Map<FailureClass, number>();
  readonly #loggedAtMs = new Map<FailureClass, number>();
  readonly #suppressed = new Map<FailureClass, number>();
  #lastError: string | undefined;
  /** Whether the last log line said that the peer is unreachable. */
  #isLoggedLost = false;
  #failingSinceMs: number | undefined;

  constructor(options: FailureLogOptions) {
    this.#options = options;
  }

  record(error: unknown): void {
    const { peer, address, logger, clock, logIntervalMs } = this.#options;
    const failure = classifyFailure(error);
    this.#counts.set(failure, (this.#counts.get(failure) ?? 0) + 1);
    this.#lastError = describeError(error);
    if (failure === "stopped") return;
    const nowMs = clock.nowMs();
    this.#failingSinceMs ??= nowMs;
    const loggedAtMs = this.#loggedAtMs.get(failure);
    if (loggedAtMs !== undefined && nowMs - loggedAtMs < logIntervalMs) {
      this.#suppressed.set(failure, (this.#suppressed.get(failure) ?? 0) + 1);
      return;
    }
    const more = this.#suppressed.get(failure) ?? 0;
    this.#suppressed.delete(failure);
    this.#loggedAtMs.set(failure, nowMs);
    this.#isLoggedLost = true;
    const fields = { peer: peer.toString(), address, failure, error: this.#lastError, suppressed: more };
    const needsAction = nowMs - this.#failingSinceMs >= NEEDS_ACTION_AFTER_MS;
    logger.warn(needsAction ? { ...fields, needsAction } : fields, "could not reach a peer");
  }

  /** Records a successful call. */
  recovered(): void {
    this.#failingSinceMs = undefined;
    if (!this.#isLoggedLost) return;
    this.#isLoggedLost = false;
    const { peer, address, logger } = this.#options;
    logger.info({ peer: peer.toString(), address }, "a peer is reachable again");
  }

  get lastError(): string | undefined {
    return this.#lastError;
  }

  counts(): Partial<Record<FailureClass, number>> {
    return Object.fromEntries(this.#counts);
  }
}
