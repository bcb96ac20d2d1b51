// A program's logger as the node uses it: whatever it does, the node goes on, and errors are more than `{}` in JSON.

import { toJson } from "../core/json-view.js";
import type { Logger } from "./ports.js";

export function safeLogger(logger: Logger): Logger {
  const log =
    (level: keyof Logger) =>
    (fields: object, message: string): void => {
      const shown = "error" in fields ? { ...fields, error: printable(fields.error) } : fields;
      try {
        logger[level](shown, message);
      } catch {
        logPlain(logger, level, fields, message);
      }
    };
  return { debug: log("debug"), info: log("info"), warn: log("warn"), error: log("error") };
}

/** Once more, for loggers that cannot write a bigint, and errors whose properties only the original can tell (DOMException). */
function logPlain(logger: Logger, level: keyof Logger, fields: object, message: string): void {
  try {
    logger[level](Object(toJson(fields)), message);
  } catch {
    // The logger is broken: there is nowhere to report it.
  }
}

/** The same error, and with all that it says for `JSON.stringify`, which knows no errors. `type` is its class, as pino calls it. */
function printable(error: unknown): unknown {
  if (!(error instanceof Error) || "toJSON" in error) return error;
  const { name, message, stack, cause } = error;
  const json = () => toJson({ type: error.constructor.name, ...error, name, message, stack, cause });
  return Object.create(error, { toJSON: { value: json } });
}
