// Runs a limited number of tasks at once. A task sees the async context of the code that has added it.

import PQueue from "p-queue";

/** It matches the `EventTarget` that p-queue extends, even if a test replaces the global classes later. */
const OwnEvent = Event;

export class TaskQueue extends PQueue {
  /** @param concurrency may be a fraction, such as half of the cores, although p-queue takes only integers */
  constructor(concurrency: number) {
    super({ concurrency: Math.ceil(concurrency) });
  }

  /**
   * p-queue passes itself to Node's `events.setMaxListeners`. Without this method, that throws if the global `EventTarget` is a
   * DOM's, as in tests with jsdom or happy-dom.
   */
  setMaxListeners(): void {}

  override dispatchEvent(event: Event): boolean {
    const isOwn: boolean = Object.getPrototypeOf(event) === OwnEvent.prototype;
    return super.dispatchEvent(isOwn ? event : new OwnEvent(event.type));
  }
}
