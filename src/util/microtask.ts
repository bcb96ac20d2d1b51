// Jest's fake timers replace `queueMicrotask`, which would stop the nodes of a test cluster. They cannot replace promises.

const RESOLVED = Promise.resolve();
/** Fake timers may replace it later. */
const { nextTick } = process;

/** Like `queueMicrotask`, except that an exception becomes an unhandled rejection. */
export function inMicrotask(run: () => void): void {
  void RESOLVED.then(run);
}

/** Calls `run` once all pending promise callbacks have run, and before the event loop continues. */
export function afterMicrotasks(run: () => void): void {
  inMicrotask(() => nextTick(run));
}
