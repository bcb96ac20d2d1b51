// Lets one consumer wait for a producer.

export class Wakeup {
  #resolve: (() => void) | undefined;

  wait(): Promise<void> {
    return new Promise((resolve) => {
      this.#resolve = resolve;
    });
  }

  /** Does nothing if no consumer is waiting. Resolving a promise a second time is slow, because Node.js reports it as an event. */
  wake(): void {
    const resolve = this.#resolve;
    this.#resolve = undefined;
    resolve?.();
  }
}
