// The deadline and the cancellation of a call, which all of its RPCs share.

import type { StartedCall } from "../../client/failover.js";
import type { StateCallOptions } from "../../raft/routing/local-client.js";
import { invalid, RaftNodeError } from "../../raft/runtime/errors.js";
import { abortedWith } from "../../util/aborted-with.js";
import { delay } from "../../util/delay.js";
import { checkedSignal } from "../../util/shared-signal.js";
import { shown } from "../../util/shown.js";
import { MAX_DELAY_MS, systemClock } from "../../util/system-clock.js";

export class CallScope {
  readonly signal: AbortSignal | undefined;
  readonly #deadlineMs: number;
  readonly #startedMs = systemClock.nowMs();
  #cause = "";

  /** @throws RaftNodeError `invalidArgument` */
  constructor(options: StateCallOptions, defaultMs: number) {
    const { deadlineMs = defaultMs } = options;
    if (!(deadlineMs > 0)) throw invalid(`deadlineMs must be greater than 0, got ${shown(deadlineMs)}`);
    this.#deadlineMs = Math.min(deadlineMs, MAX_DELAY_MS);
    this.signal = checkedSignal(options.signal, invalid);
  }

  /** Returns the limits of the next RPC. @throws RaftNodeError `aborted` or `deadlineExceeded` if the call is over */
  next(): StartedCall {
    const { signal } = this;
    if (signal?.aborted === true)
      throw new RaftNodeError("aborted", "the call was cancelled", {
        cause: signal.reason,
        outcome: "notApplied",
      });
    this.requireTime();
    return { signal, deadlineMs: this.#deadlineMs, startedMs: this.#startedMs };
  }

  /** Returns the milliseconds that remain. @throws RaftNodeError `deadlineExceeded` if there are none */
  requireTime(): number {
    const remainingMs = this.#remainingMs;
    if (remainingMs > 0) return remainingMs;
    throw new RaftNodeError("deadlineExceeded", `no response within ${this.#deadlineMs} ms${this.#cause}`, {
      outcome: "notApplied",
    });
  }

  /** Waits until `work` settles, the call is cancelled or its deadline passes. @param what names the work in a timeout's message */
  async waitFor(work: Promise<unknown>, what: string): Promise<void> {
    const ending = abortedWith(this.signal);
    const end = (): void => ending.abort();
    work.then(end, end);
    await delay(systemClock, this.#remainingMs, ending.signal);
    if (this.#remainingMs <= 0) this.#cause = `: the call waited for ${what}`;
    end();
  }

  get #remainingMs(): number {
    return Math.ceil(this.#deadlineMs - (systemClock.nowMs() - this.#startedMs));
  }
}
