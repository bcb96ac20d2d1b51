// A one-time event that is much cheaper than an AbortSignal.

type Listener = () => void;

const NO_LISTENERS: readonly Listener[] = [];

export class EndListeners {
  #hasEnded = false;
  /** There is usually only one listener, which needs no list. */
  #first: Listener | undefined;
  #others = NO_LISTENERS;

  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** Calls `listener` at the end, but not if that has already happened. Returns a function that removes the listener. */
  onEnd(listener: Listener): () => void {
    if (this.#first === undefined && this.#others.length === 0) this.#first = listener;
    else this.#others = [...this.#others, listener];
    return () => {
      if (this.#first === listener) this.#first = undefined;
      else if (this.#others.length > 0) this.#others = this.#others.filter((other) => other !== listener);
    };
  }

  end(): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    const others = this.#others;
    this.#first?.();
    for (const listener of others) listener();
  }
}
