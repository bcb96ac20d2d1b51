// Detects that a streaming call must end. It creates an AbortSignal only on request, because some clients open a stream for every
// message, and a signal costs more than such a call.

import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import { ShuttingDown } from "../../../raft/routing/errors.js";
import type { RoutedNode } from "../../../raft/routing/leader-router.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import type { CallEnding } from "../../../util/call-ending.js";
import type { Cancel, Clock } from "../../../util/clock.js";
import { EndListeners } from "../../../util/end-listeners.js";
import { onAbortOf } from "../../../util/shared-signal.js";
import { lazyContextOf } from "./lazy-call-context.js";

/** Shared by all streams, because the default reason of a signal is a new error with a stack trace. */
const STREAM_ENDED = new DOMException("the stream has ended", "AbortError");

/** Ends when the client cancels, when its deadline passes, or when `end` is called. */
export class StreamEnding extends EndListeners implements CallEnding {
  readonly #unlink: Cancel;
  readonly #cancelDeadline: Cancel | undefined;
  #hasTimedOut = false;
  #unwatch: Cancel | undefined;
  #whyStuck: string | undefined;

  constructor(
    private readonly context: HandlerContext,
    clock: Clock,
  ) {
    super();
    const ending = lazyContextOf(context)?.ending;
    const end = (): void => this.end();
    this.#unlink = ending === undefined ? onAbortOf(context.signal, end) : ending.onEnd(end);
    if (ending?.hasEnded ?? context.signal.aborted) end();
    // A signal includes the deadline, but `ending` does not.
    const timeoutMs = ending === undefined ? undefined : context.timeoutMs();
    if (timeoutMs === undefined) return;
    this.#cancelDeadline = clock.after(timeoutMs, () => {
      this.#hasTimedOut = !this.hasEnded;
      end();
    });
  }

  endWhenStuck(node: Pick<RoutedNode, "internals">): void {
    this.#unwatch = node.internals?.watchProgress(({ message }) => {
      this.#whyStuck = message;
      this.end();
    });
    // A cancelled stream may be suspended at a `yield`, and never be closed.
    this.onEnd(() => this.#unwatch?.());
  }

  /** Returns a new signal that aborts when the stream ends. */
  createSignal(): AbortSignal {
    const controller = new AbortController();
    if (this.hasEnded) controller.abort(STREAM_ENDED);
    else this.onEnd(() => controller.abort(STREAM_ENDED));
    return controller.signal;
  }

  /** Whether it is known that the client has left, so that an error cannot be delivered. */
  get isAbandoned(): boolean {
    return lazyContextOf(this.context)?.isAbandoned === true;
  }

  /** Returns the reason why the stream has ended. */
  error(): Error {
    // With `noLeader`, etcd's clients would give up instead of resuming.
    if (this.#whyStuck !== undefined)
      return new RaftNodeError("readDropped", `this node is stuck, so use another one: ${this.#whyStuck}`);
    const { signal } = this.context;
    const cause = signal.aborted ? ConnectError.from(signal.reason).code : Code.Unavailable;
    if (this.#hasTimedOut || cause === Code.DeadlineExceeded)
      return new RaftNodeError("deadlineExceeded", "the client's deadline passed");
    if (cause === Code.Unavailable) return new ShuttingDown();
    return new RaftNodeError("aborted", "the client cancelled the call");
  }

  close(): void {
    this.#unlink();
    this.#unwatch?.();
    this.#cancelDeadline?.();
  }
}
