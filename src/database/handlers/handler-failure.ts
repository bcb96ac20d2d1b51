// Reports an exception of a command handler.

import type { LogIndex } from "../../raft/core/types.js";
import type { Logger } from "../../util/logger.js";
import { MAX_MESSAGE_LENGTH } from "../errors.js";
import { messageWithPath, pathOfCulprit } from "../protocol/values/value-path.js";
import { explanationOfKey } from "./invalid-key.js";

/** Logs the exception, and returns its message. */
export function reportFailure(
  logger: Logger,
  fields: { readonly command: string; readonly index: LogIndex },
  thrown: unknown,
): string {
  const message = describeThrown(thrown);
  // A message may repeat the input, and a logger makes several copies of it.
  const error =
    message.length > MAX_MESSAGE_LENGTH ? { message: message.slice(0, MAX_MESSAGE_LENGTH) } : thrown;
  const path = pathOfCulprit(thrown);
  logger.error(
    { ...fields, error, ...(path !== undefined && { path }) },
    "a command handler threw; its changes were rolled back",
  );
  return message;
}

/** A handler can throw anything, even its input. */
export function describeThrown(thrown: unknown, describe = explanationOf): string {
  try {
    return String(describe(thrown));
  } catch {
    return "the handler threw a value that is not an Error";
  }
}

function explanationOf(thrown: unknown): string {
  return explanationOfKey(thrown) ?? messageWithPath(thrown);
}
