// Lets many calls share one abort listener. An AbortSignal scans its listener list on every add and remove, which costs more than
// the calls themselves when a thousand are in flight. Node.js also warns of a leak at eleven listeners.

import { Bag } from "./ring-map.js";

/** The listeners of one signal. The object exists only while there are any. */
class Listeners {
  /** There is usually only one listener, which needs no bag. */
  #first: (() => void) | undefined;
  #others: Bag<() => void> | undefined;

  constructor(
    private readonly signal: AbortSignal,
    first: () => void,
  ) {
    this.#first = first;
    signal.addEventListener("abort", this.#callAll);
  }

  readonly removeFirst = (): void => {
    if (this.#first === undefined) return;
    this.#first = undefined;
    this.#leaveIfEmpty();
  };

  add(listener: () => void): () => void {
    this.#others ??= new Bag();
    const remove = this.#others.add(listener);
    return () => {
      if (remove()) this.#leaveIfEmpty();
    };
  }

  /** Detaches from the signal, because a timeout or composite signal stays in memory while it has listeners. */
  #leaveIfEmpty(): void {
    if (this.#first !== undefined || (this.#others?.size ?? 0) > 0) return;
    this.signal.removeEventListener("abort", this.#callAll);
    listenersOf.delete(this.signal);
  }

  readonly #callAll = (): void => {
    const waiting = [this.#first, ...(this.#others?.values() ?? [])];
    this.#first = undefined;
    this.#others?.clear();
    this.#leaveIfEmpty();
    for (const listener of waiting) listener?.();
  };
}

const listenersOf = new WeakMap<AbortSignal, Listeners>();

/** Calls `listener` when the signal aborts, but not if it already has. Returns a function that removes the listener. */
export function onAbortOf(signal: AbortSignal, listener: () => void): () => void {
  const present = listenersOf.get(signal);
  if (present !== undefined) return present.add(listener);
  const listeners = new Listeners(signal, listener);
  listenersOf.set(signal, listeners);
  return listeners.removeFirst;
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
