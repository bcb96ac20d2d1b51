// Carries the rejection of a typed command to a client, as a Connect error with the detail `raftnode.v1.CommandRejection`.

import { Code, ConnectError } from "@connectrpc/connect";
import { CommandRejectionSchema } from "../gen/raftnode/common_pb.js";
import { toJson } from "../raft/core/json-view.js";
import { parseJson } from "../util/json.js";
import { CommandRejected } from "./command-rejected.js";

/** gRPC sends details in a trailer, in base64, and many clients accept only 8 KiB of trailers. */
const MAX_DETAILS_BYTES = 4 * 1024;

export function rejectionError({ command, code, message, details }: CommandRejected): ConnectError {
  const json = details === undefined ? "" : detailsAsJson(details);
  const value = { command, code, detailsJson: json ?? "", detailsOmitted: json === undefined };
  return new ConnectError(message, connectCodeOf(code), undefined, [{ desc: CommandRejectionSchema, value }]);
}

/** Returns the rejection that a Connect call failed with, or undefined for any other error. Its `details` are JSON values. */
export function rejectionOf(error: unknown): CommandRejected | undefined {
  if (!(error instanceof ConnectError)) return undefined;
  const [found] = error.findDetails(CommandRejectionSchema);
  if (found === undefined) return undefined;
  const details = found.detailsJson === "" ? undefined : parseJson(found.detailsJson);
  return new CommandRejected(found.command, found.code, error.rawMessage, details);
}

/** Returns undefined if the details cannot be sent. */
function detailsAsJson(details: unknown): string | undefined {
  try {
    const json = JSON.stringify(toJson(details));
    return new TextEncoder().encode(json).length <= MAX_DETAILS_BYTES ? json : undefined;
  } catch {
    // The details contain a cycle, or are deeper than the call stack.
    return undefined;
  }
}

/** A rejection named like a Connect code, such as `alreadyExists`, gets that code. */
function connectCodeOf(code: string): Code {
  const name = code.charAt(0).toUpperCase() + code.slice(1);
  const known = Object.entries(Code).find(([key]) => key === name)?.[1];
  return typeof known === "number" ? known : Code.FailedPrecondition;
}
