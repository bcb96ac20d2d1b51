// Wraps the application's logger so that its failures cannot harm the node, and errors do not serialize to `{}` in JSON.

import type { Logger } from "../../util/logger.js";
import { toJson } from "../core/json-view.js";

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

/**
 * Retries with plain JSON, for loggers that cannot write a bigint and for errors whose getters work only on the original object
 * (DOMException).
 */
function logPlain(logger: Logger, level: keyof Logger, fields: object, message: string): void {
  try {
    logger[level](Object(toJson(fields)), message);
  } catch {
    // The logger is broken, so there is nowhere to report this.
  }
}

/** Gives the error a `toJSON`, because `JSON.stringify` omits an error's message and stack. `type` is its class name, as in pino. */
function printable(error: unknown): unknown {
  if (!(error instanceof Error) || "toJSON" in error) return error;
  const { name, message, stack, cause } = error;
  const json = () => toJson({ type: error.constructor.name, ...error, name, message, stack, cause });
  return Object.create(error, { toJSON: { value: json } });
}
