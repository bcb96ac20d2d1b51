// Returns the error of a call that must fail.

/** @throws if the call succeeds, or if its error is not an instance of `type` */
export function failureOf<E>(call: Promise<unknown>, type: new (...args: never[]) => E): Promise<E>;
export function failureOf(call: Promise<unknown>): Promise<unknown>;
export async function failureOf(
  call: Promise<unknown>,
  type?: new (...args: never[]) => unknown,
): Promise<unknown> {
  try {
    await call;
  } catch (error) {
    if (type === undefined || error instanceof type) return error;
    throw error;
  }
  throw new Error("the call succeeded");
}
