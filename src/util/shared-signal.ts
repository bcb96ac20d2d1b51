// Lets many calls share one abort listener. An AbortSignal scans its listener list on every add and remove, which costs more than
// the calls themselves when a thousand are in flight. Node.js also warns of a leak at eleven listeners.

import { Bag } from "./ring-map.js";

/** The listeners of one signal. The object exists only while there are any. */
class Listeners {
  readonly #waiting = new Bag<() => void>();

  constructor(private readonly signal: AbortSignal) {
    signal.addEventListener("abort", this.#callAll, { once: true });
  }

  add(listener: () => void): () => void {
    const remove = this.#waiting.add(listener);
    return () => {
      if (remove() && this.#waiting.size === 0) this.#leave();
    };
  }

  /** Detaches from the signal, because a timeout or composite signal stays in memory while it has listeners. */
  #leave(): void {
    this.signal.removeEventListener("abort", this.#callAll);
    listenersOf.delete(this.signal);
  }

  readonly #callAll = (): void => {
    const waiting = this.#waiting.values();
    this.#waiting.clear();
    this.#leave();
    for (const listener of waiting) listener();
  };
}

const listenersOf = new WeakMap<AbortSignal, Listeners>();

/** Calls `listener` when the signal aborts, but not if it already has. Returns a function that removes the listener. */
export function onAbortOf(signal: AbortSignal, listener: () => void): () => void {
  let listeners = listenersOf.get(signal);
  if (listeners === undefined) {
    listeners = new Listeners(signal);
    listenersOf.set(signal, listeners);
  }
  return listeners.add(listener);
}

/** Checks a caller's option `signal`. As in `fetch`, null means none, and a signal of another realm or a polyfill is accepted. */
export function checkedSignal(
  signal: AbortSignal | null | undefined,
  refuse: (problem: string) => Error,
): AbortSignal | undefined {
  if (signal === undefined || signal === null) return undefined;
  if (typeof signal.aborted === "boolean" && typeof signal.addEventListener === "function") return signal;
  throw refuse("signal must be an AbortSignal, such as controller.signal or AbortSignal.timeout(1000)");
}
