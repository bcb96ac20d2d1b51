// Jest's fake timers replace `queueMicrotask`, which would stop the nodes of a test cluster. They cannot replace promises.

const RESOLVED = Promise.resolve();

/** Like `queueMicrotask`, except that an exception becomes an unhandled rejection. */
export function inMicrotask(run: () => void): void {
  void RESOLVED.then(run);
}
