// A generator that waits for its next item would delay `return()` until that item has come, which may be never.

/** Makes `return()` and `throw()` call `interrupt` first, which must end the generator's wait. */
export function interruptible<T>(steps: AsyncGenerator<T>, interrupt: () => void): AsyncGenerator<T> {
  const end = steps.return.bind(steps);
  steps.return = (value) => {
    interrupt();
    return end(value);
  };
  // A stream built from an iterator calls `throw()` on it when the stream fails.
  steps.throw = async (error) => {
    await steps.return(undefined);
    throw error;
  };
  return steps;
}
