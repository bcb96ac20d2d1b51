// Warns of a likely mistake in the user's code, which may recur for every row.

import type { Logger } from "../../util/logger.js";

export type Warn = (fields: object, message: string) => void;

/** Logs each message once. Every message is remembered, so it must not contain keys or values of rows. */
export function warningOnce(logger: Logger): Warn {
  const reported = new Set<string>();
  return (fields, message) => {
    if (reported.has(message)) return;
    reported.add(message);
    logger.warn({ ...fields, needsAction: true }, message);
  };
}
