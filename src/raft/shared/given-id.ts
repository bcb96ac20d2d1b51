// A program in JavaScript may pass an id as a number, which would never equal the bigints of messages and memberships.

/** Converts a safe integer, and leaves any other value to the caller's checks. */
export function givenId<T>(id: T): T | bigint {
  return typeof id === "number" && Number.isSafeInteger(id) ? BigInt(id) : id;
}
