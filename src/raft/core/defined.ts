// Prepares options for being merged with their defaults.

import { plainOptions } from "./plain-options.js";

/** Like `plainOptions`, but without the undefined fields, which would override defaults when spread over them. */
export function defined<T extends object>(fields: T, names?: readonly string[]): T {
  const copy = { ...plainOptions(fields, names) };
  for (const [name, value] of Object.entries(copy)) {
    if (value === undefined) Reflect.deleteProperty(copy, name);
  }
  return copy;
}
