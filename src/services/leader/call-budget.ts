// Tracks the remaining time of a call, from the client's deadline or the default.

import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import { RaftNodeError } from "../../node/errors.js";
import type { CallEnding, Clock } from "../../node/ports.js";
import type { CallOptions } from "../../node/requests/calls.js";
import { lazyContextOf } from "./lazy-call-context.js";

/** The default and maximum deadlines of calls. */
export interface CallBudgetLimits {
  /** The deadline for calls that have none. Default 5 s. */
  readonly defaultDeadlineMs: number;
  /** The longest deadline that is honoured. Default 60 s. */
  readonly maxDeadlineMs: number;
}

export const DEFAULT_CALL_BUDGET: CallBudgetLimits = { defaultDeadlineMs: 5_000, maxDeadlineMs: 60_000 };

/** The response must be sent before the client's deadline. This share of the deadline is reserved for it. */
const MARGIN_SHARE = 0.1;
const MAX_MARGIN_MS = 100;

const NOT_STARTED = { mayBeApplied: false };

export class CallBudget {
  readonly deadlineMs: number;
  readonly #context: Pick<HandlerContext, "signal">;
  readonly #ending: CallEnding | undefined;
  readonly #deadlineAtMs: number;

  constructor(
    context: Pick<HandlerContext, "signal" | "timeoutMs">,
    private readonly clock: Clock,
    limits: CallBudgetLimits,
  ) {
    const timeoutMs = context.timeoutMs();
    const margin = timeoutMs === undefined ? 0 : Math.min(MAX_MARGIN_MS, timeoutMs * MARGIN_SHARE);
    this.deadlineMs = Math.min((timeoutMs ?? limits.defaultDeadlineMs) - margin, limits.maxDeadlineMs);
    this.#context = context;
    this.#ending = lazyContextOf(context)?.ending;
    this.#deadlineAtMs = clock.nowMs() + this.deadlineMs;
  }

  /** The context creates its signal on first use, which is costly, and most calls do not need it. */
  get signal(): AbortSignal {
    return this.#context.signal;
  }

  get remainingMs(): number {
    return this.#deadlineAtMs - this.clock.nowMs();
  }

  /**
   * Returns the options for one call of the node.
   * @throws RaftNodeError `deadlineExceeded` or `aborted` if the call is already over
   */
  options(): { readonly signal: AbortSignal; readonly deadlineMs: number } {
    const deadlineMs = this.#remainingDeadlineMs();
    return { signal: this.signal, deadlineMs };
  }

  /** Like `options`, but avoids creating a signal where possible. Only a RaftNode understands the result. */
  optionsWithoutSignal(): CallOptions {
    const deadlineMs = this.#remainingDeadlineMs();
    return this.#ending === undefined
      ? { signal: this.signal, deadlineMs }
      : { ending: this.#ending, deadlineMs };
  }

  #remainingDeadlineMs(): number {
    if (this.#ending?.hasEnded ?? this.signal.aborted) {
      throw new RaftNodeError("aborted", "the call was cancelled before it began", NOT_STARTED);
    }
    const deadlineMs = this.remainingMs;
    if (deadlineMs <= 0)
      throw new RaftNodeError("deadlineExceeded", `no response within ${this.deadlineMs} ms`, NOT_STARTED);
    return deadlineMs;
  }

  /** Replaces `aborted` with its cause: the client's cancellation, its deadline, or the shutdown of this node. */
  explainAbort(error: unknown): unknown {
    if (!(error instanceof RaftNodeError) || error.code !== "aborted" || !this.signal.aborted) return error;
    const detail = { cause: error, mayBeApplied: error.mayBeApplied };
    switch (ConnectError.from(this.signal.reason).code) {
      case Code.DeadlineExceeded:
        return new RaftNodeError("deadlineExceeded", "the client's deadline passed", detail);
      case Code.Unavailable:
        return new RaftNodeError("nodeStopped", "this node stopped while the call was in flight", detail);
      default:
        return new RaftNodeError("aborted", "the client cancelled the call", detail);
    }
  }
}
