// Keeps a synchronous schema of zod 3 synchronous. If a callback throws, zod's standard method parses again asynchronously, where an
// object starts all of its fields, but awaits none after the first has failed. A second exception is then unhandled, and ends the
// process. This file replaces the function behind the standard method, so a program's own standard method is still called.

import { inspect } from "node:util";
import type { Issue, StandardSchema, Validate, Validation } from "./standard-schema.js";

type Parsed =
  | { readonly success: true; readonly data: unknown }
  | { readonly success: false; readonly error: { readonly issues: readonly Issue[] } };

interface Zod3Schema extends StandardSchema {
  safeParse(value: unknown): Parsed;
  safeParseAsync(value: unknown): Promise<Parsed>;
}

/** What zod throws if a synchronous parse meets a promise. */
const NEEDS_ASYNC: ReadonlySet<string> = new Set([
  "Synchronous parse encountered promise.",
  "Async refinement encountered during synchronous parse operation. Use .parseAsync instead.",
  "Asynchronous transform encountered during synchronous parse operation. Use .parseAsync instead.",
]);

export function isZod3Schema(schema: StandardSchema): schema is Zod3Schema {
  const methods = ["~validate", "safeParse", "safeParseAsync"];
  return methods.every((name) => typeof Reflect.get(schema, name) === "function");
}

/** The guard stays in place, and like zod's own function, it reports an exception as a rejection. */
export function guardZod3(schema: Zod3Schema): void {
  if (Object.hasOwn(schema, "~validate")) return;
  // zod sets this flag once its standard method has met a promise.
  let isAsync = Reflect.get(schema["~standard"], "async") === true;
  const validate: Validate = (value) => {
    try {
      if (!isAsync) return validationOf(schema.safeParse(value));
    } catch (error) {
      if (!needsAsync(error, value)) return Promise.reject(error);
      isAsync = true;
    }
    return schema.safeParseAsync(value).then(validationOf);
  };
  Reflect.defineProperty(schema, "~validate", { value: validate, configurable: true, writable: true });
}

function needsAsync(error: unknown, input: unknown): boolean {
  if (!(error instanceof Error) || !NEEDS_ASYNC.has(error.message)) return false;
  // A callback may have thrown a text of the input as its message.
  const text = inspect(input, { depth: null, maxArrayLength: null, maxStringLength: null });
  return !text.includes(error.message);
}

function validationOf(parsed: Parsed): Validation<unknown> {
  return parsed.success ? { value: parsed.data } : { issues: parsed.error.issues };
}
