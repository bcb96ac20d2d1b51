// An outgoing unary call: its request, its deadline and its cancellation.

import type { Cancel, Clock } from "../../util/clock.js";
import { onAbortOf } from "../../util/shared-signal.js";
import { MAX_31_BITS } from "../limits.js";
import { DeadlineBeforeSending, TransportError } from "../transport-errors.js";
import type { FallbackRequest } from "./unary-fallback.js";

export interface ExchangeRequest {
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array;
  /** Undefined means no deadline. */
  readonly deadlineMs: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** A call that has neither a response nor been cancelled yet. */
export class AwaitedResponse implements FallbackRequest {
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array;
  isOver = false;
  /** Whether the peer may have received the call. */
  isSent = false;
  /** Is called when this side cancels the call, or its deadline passes. */
  onAbandoned: (timedOut: boolean) => void = () => {};
  readonly #signal: AbortSignal | undefined;
  /** Undefined if there is no deadline, or it is too long to send. */
  readonly #deadlineAtMs: number | undefined;
  readonly #cancelDeadline: Cancel = () => {};
  #unlink: Cancel = () => {};

  constructor(
    readonly id: number,
    { path, headers, body, deadlineMs, signal }: ExchangeRequest,
    private readonly clock: Clock,
    private readonly resolve: (body: Uint8Array) => void,
    private readonly reject: (error: unknown) => void,
  ) {
    this.path = path;
    this.headers = headers;
    this.body = body;
    if (deadlineMs !== undefined && deadlineMs <= MAX_31_BITS)
      this.#deadlineAtMs = clock.nowMs() + deadlineMs;
    this.#signal = signal;
    if (deadlineMs !== undefined) {
      this.#cancelDeadline = clock.after(deadlineMs, () => {
        if (this.isSent) this.fail(new TransportError("deadline", `no response within ${deadlineMs} ms`));
        else this.fail(new DeadlineBeforeSending(deadlineMs));
        this.onAbandoned(true);
      });
    }
    if (signal?.aborted === true) this.#abort();
    else if (signal !== undefined) this.#unlink = onAbortOf(signal, () => this.#abort());
  }

  /**
   * The time that is left when the call is sent. It may have waited for a connection, and the peer should not work on a call that
   * has timed out.
   */
  get timeoutMs(): number {
    if (this.#deadlineAtMs === undefined) return 0;
    return Math.max(1, Math.round(this.#deadlineAtMs - this.clock.nowMs()));
  }

  succeed(body: Uint8Array): void {
    if (this.#end()) this.resolve(body);
  }

  fail(error: unknown): void {
    if (this.#end()) this.reject(error);
  }

  #abort(): void {
    this.fail(this.#signal?.reason);
    this.onAbandoned(false);
  }

  #end(): boolean {
    if (this.isOver) return false;
    this.isOver = true;
    this.#cancelDeadline();
    this.#unlink();
    return true;
  }
}
