// A program in JavaScript may pass an id as a number, which would never equal the bigints of messages and memberships.

import { plainOptions } from "../plain-options.js";

/** Converts a safe integer, and leaves any other value to the caller's checks. */
export function givenId<T>(id: T): T | bigint {
  return typeof id === "number" && Number.isSafeInteger(id) ? BigInt(id) : id;
}

/** Copies the options only if it must, because a copy runs every getter, and gives methods another `this`. */
export function withGivenId<Options>(options: Options, name: keyof Options): Options {
  const id = givenId(options[name]);
  return id === options[name] ? options : { ...plainOptions(options), [name]: id };
}
