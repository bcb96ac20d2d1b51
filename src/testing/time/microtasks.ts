// Captured at load time, so that a test runner's fake timers do not stop simulated time.
const { setImmediate } = globalThis;

/** Resolves once all pending promise callbacks have run: the event loop runs a macrotask only then. */
export function drainMicrotasks(): Promise<void> {
  return new Promise((resolve) => {
    setImmediate(resolve);
  });
}
