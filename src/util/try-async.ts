// Like `Promise.try`, which takes two more microtasks for a promise, and which some supported browsers lack.

/** Like an async function that returns `run()`, but a promise from `run` is passed on instead of being wrapped in two more. */
export function tryAsync<T>(run: () => T | PromiseLike<T>): Promise<T> {
  try {
    return Promise.resolve(run());
  } catch (error) {
    return Promise.reject(error);
  }
}
