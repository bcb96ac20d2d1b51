// The interface through which all parts log.

/**
 * A structured logger, compatible with `pino`. Fields may contain bigints, and an Error under `error`. If the logger throws, the
 * line is retried once with plain JSON fields and then dropped.
 */
export interface Logger {
  debug(fields: object, message: string): void;
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
  error(fields: object, message: string): void;
}
