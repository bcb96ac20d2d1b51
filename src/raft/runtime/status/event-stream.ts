// A node's events as an async iterable. Unlike a listener, which must return quickly, a consumer reads at its own pace.

import type { Cancel } from "../../../util/clock.js";
import { checkedSignal, onAbortOf } from "../../../util/shared-signal.js";
import { shown } from "../../../util/shown.js";
import { invalid, RaftNodeError } from "../errors.js";

/** Options for an `EventStream`. */
export interface EventStreamOptions {
  /** Ends the iteration without an error when aborted. */
  readonly signal?: AbortSignal | undefined;
  /** Maximum number of buffered events, in [1, 65,536]. Default 64. */
  readonly capacity?: number | undefined;
}

const DEFAULT_CAPACITY = 64;
const MAX_CAPACITY = 65_536;
/** Maximum number of pending `next` calls. A `for await` loop never has more than one. */
const MAX_WAITING = 64;

/**
 * An async iterable of the events emitted since the stream was created, in order. When more than `capacity` events are buffered,
 * the oldest are dropped, because the newest describes the current state. If the node stops or fails, the stream ends after the
 * buffered events. If the signal is aborted or the loop exits, it ends immediately.
 */
export interface EventStream<T> extends AsyncIterableIterator<T, undefined, undefined> {
  /** The number of events dropped so far. */
  readonly dropped: number;
}

type Step<T> = IteratorResult<T, undefined>;

const END: IteratorReturnResult<undefined> = Object.freeze({ done: true, value: undefined });

export class BufferedEvents<T> implements EventStream<T> {
  readonly #capacity: number;
  readonly #signal: AbortSignal | undefined;
  readonly #unlink: Cancel | undefined;
  #buffer: T[] = [];
  #waiting: ((step: Step<T>) => void)[] = [];
  #dropped = 0;
  #ended = false;

  /**
   * `closed` is called once, when the stream accepts no more events.
   * @throws RaftNodeError `invalidArgument` for a capacity out of range.
   */
  constructor(
    options: EventStreamOptions,
    private readonly closed: (stream: BufferedEvents<T>) => void,
  ) {
    const { capacity = DEFAULT_CAPACITY } = options;
    const signal = checkedSignal(options.signal, invalid);
    if (!Number.isSafeInteger(capacity) || capacity < 1 || capacity > MAX_CAPACITY) {
      throw invalid(`capacity must be an integer in [1, ${MAX_CAPACITY}], got ${shown(capacity)}`);
    }
    this.#capacity = capacity;
    this.#signal = signal;
    if (signal !== undefined) this.#unlink = onAbortOf(signal, () => this.#finish());
  }

  get dropped(): number {
    return this.#dropped;
  }

  /** Called by the node only. */
  push(event: T): void {
    if (this.#ended) return;
    const resolve = this.#waiting.shift();
    if (resolve !== undefined) {
      resolve({ done: false, value: event });
      return;
    }
    this.#buffer.push(event);
    if (this.#buffer.length <= this.#capacity) return;
    this.#buffer.shift();
    this.#dropped += 1;
  }

  /** Ends the stream. Buffered events can still be read. */
  end(): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#unlink?.();
    for (const resolve of this.#waiting.splice(0)) resolve(END);
    this.closed(this);
  }

  /** @throws RaftNodeError `inboxFull` if too many calls are pending. */
  async next(): Promise<Step<T>> {
    const event = this.#buffer.shift();
    if (event !== undefined) return { done: false, value: event };
    if (this.#ended || this.#signal?.aborted === true) {
      this.end();
      return END;
    }
    if (this.#waiting.length >= MAX_WAITING) {
      throw new RaftNodeError(
        "inboxFull",
        `${MAX_WAITING} calls are already waiting for the next event; await them first`,
      );
    }
    return new Promise((resolve) => {
      this.#waiting.push(resolve);
    });
  }

  /** Called when a `for await` loop exits early. */
  async return(): Promise<Step<T>> {
    this.#finish();
    return END;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  #finish(): void {
    this.#buffer = [];
    this.end();
  }
}
