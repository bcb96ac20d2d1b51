// One read or write on its way through the router: its deadline, its cancellation, and what its attempts have shown.

import type { CallEnding } from "../../util/call-ending.js";
import type { Cancel, Clock } from "../../util/clock.js";
import { checkedSignal, onAbortOf } from "../../util/shared-signal.js";
import { mayBeTimeout } from "../runtime/calls/caller-timeout.js";
import type { CallOptions } from "../runtime/calls/calls.js";
import { factsOf } from "../runtime/error-facts.js";
import { invalid, RaftNodeError } from "../runtime/errors.js";
import { Attempts, type Failure, outcomeOfAttempt, REASONS } from "../runtime/outcomes.js";
import { LeaderError, ServiceError } from "./errors.js";

/** The default and maximum deadlines of calls. */
export interface CallBudgetLimits {
  /** The deadline for calls that have none. Default 5 s. */
  readonly defaultDeadlineMs: number;
  /** The longest deadline that is honoured. Default 60 s. */
  readonly maxDeadlineMs: number;
}

export const DEFAULT_CALL_BUDGET: CallBudgetLimits = { defaultDeadlineMs: 5_000, maxDeadlineMs: 60_000 };

/** The timeout of a forwarded attempt is rounded down, and its timer may fire early. */
const EARLY_TIMEOUT_MS = 3;

/** Each kind of caller has a subclass, which knows the errors that it meets and those that it expects. */
export abstract class RoutedRequest {
  readonly deadlineMs: number;
  readonly signal: AbortSignal | undefined;
  /** The cheaper alternative to `signal`. */
  readonly ending: CallEnding | undefined;
  readonly attempts: Attempts;
  /** Set to false if a failure must end the request. */
  mayRetry = true;
  /** Where the request is forwarded: the node of the attempt in flight, or the leader that the last attempt has named. */
  address: string | undefined;
  readonly #clock: Clock;
  readonly #deadlineAtMs: number;

  constructor(clock: Clock, limits: CallBudgetLimits, options: CallOptions, isRepeatable: boolean) {
    this.deadlineMs = Math.min(options.deadlineMs ?? limits.defaultDeadlineMs, limits.maxDeadlineMs);
    this.signal = checkedSignal(options.signal, invalid);
    this.ending = options.ending;
    this.attempts = new Attempts(isRepeatable);
    this.#clock = clock;
    this.#deadlineAtMs = clock.nowMs() + this.deadlineMs;
  }

  get remainingMs(): number {
    return this.#deadlineAtMs - this.#clock.nowMs();
  }

  get mayHideTimeout(): boolean {
    const { signal, deadlineMs } = this;
    return signal !== undefined && mayBeTimeout(signal, this.#deadlineAtMs - deadlineMs, deadlineMs);
  }

  get isCancelled(): boolean {
    return this.ending?.hasEnded ?? this.signal?.aborted === true;
  }

  onCancel(listener: () => void): Cancel | undefined {
    return this.ending?.onEnd(listener) ?? (this.signal && onAbortOf(this.signal, listener));
  }

  /** @throws RaftNodeError `aborted` if the caller has cancelled the request */
  requireWanted(): void {
    if (!this.isCancelled) return;
    const detail = { cause: this.signal?.reason, outcome: "notApplied" } as const;
    throw new RaftNodeError("aborted", "the call was cancelled", detail);
  }

  /** Returns the time that is left for an attempt. @throws RaftNodeError `aborted` or `deadlineExceeded` if there is none */
  requireTime(): number {
    this.requireWanted();
    const { remainingMs } = this;
    if (remainingMs > 0) return remainingMs;
    const problem = `no response within ${this.deadlineMs} ms`;
    throw new RaftNodeError("deadlineExceeded", problem, { outcome: "notApplied" });
  }

  /** Returns the error for an attempt that was forwarded, and got no response. */
  lost(address: string, cause: unknown): RaftNodeError {
    if (this.isCancelled) return new RaftNodeError("aborted", "the call was cancelled", { cause });
    if (this.remainingMs < EARLY_TIMEOUT_MS) {
      const problem = `the leader did not respond within ${Math.round(this.deadlineMs)} ms`;
      return new RaftNodeError("deadlineExceeded", problem, { cause });
    }
    const problem = `the call to the leader at ${address} was lost before its response`;
    return new LeaderError("outcomeUnknown", problem, { cause });
  }

  /** Describes the error of an attempt. Returns undefined if it is no failure of routing, such as a command's rejection. */
  failureOf(error: unknown): Failure | undefined {
    if (error instanceof ServiceError) {
      const { reason, message } = error;
      return {
        reason,
        message,
        outcome: outcomeOfAttempt(reason, REASONS[reason].outcome),
        isTransient: false,
      };
    }
    if (!(error instanceof RaftNodeError)) return undefined;
    const { code: reason, message, outcome } = error;
    const isTransient = REASONS[reason].retry === "router" && !this.isFinal(error);
    const leaderAddress = error instanceof LeaderError ? error.leaderAddress : undefined;
    return { reason, message, outcome, isTransient, leaderAddress, lastFailure: factsOf(error)?.lastFailure };
  }

  /** A node that has stopped, has lost a write or cannot keep up is impaired itself, so its caller should go elsewhere or wait. */
  protected isFinal(error: RaftNodeError): boolean {
    if (error instanceof LeaderError) return false;
    return (
      error.outcome !== "notApplied" || error.code === "nodeStopped" || error.reason === "uncommittedLimit"
    );
  }

  /** Returns the error for the caller, given the one that has ended the request. It speaks for all attempts. */
  conclude(error: unknown): unknown {
    const last = this.failureOf(error);
    if (last?.outcome !== "notApplied" || this.attempts.outcome === "notApplied")
      return this.toCallerError(error);
    const code = last.reason === "aborted" ? "aborted" : "outcomeUnknown";
    const problem = `an earlier attempt may have been applied, and the retry failed: ${last.message}`;
    return this.toCallerError(new RaftNodeError(code, problem, { cause: error }));
  }

  protected abstract toCallerError(error: unknown): unknown;
}
