// Encodes the outcome of a command as bytes. A rejection is thus forwarded, and stored for an idempotency key, like any result.

import { CommandRejected } from "../protocol/command-rejected.js";
import { toJson } from "../raft/core/json-view.js";
import { asBuffer } from "../util/bytes.js";

/** No UTF-8 text and no protobuf message of a usual schema begins with this byte, so most results need no escape. */
const MARK = 0xff;
const REJECTED = 0;
const ESCAPED = 1;

export interface Refusal {
  readonly code: string;
  readonly message: string;
  readonly details?: unknown;
}

export function encodeRejection({ code, message, details }: Refusal): Uint8Array {
  const json = JSON.stringify({
    code,
    message,
    details: details === undefined ? undefined : toJson(details),
  });
  return Buffer.concat([Buffer.of(MARK, REJECTED), Buffer.from(json)]);
}

export function encodeResult(result: Uint8Array): Uint8Array {
  return result[0] === MARK ? Buffer.concat([Buffer.of(MARK, ESCAPED), result]) : result;
}

/** Returns what the handler has returned. @throws CommandRejected */
export function openResult(result: Uint8Array): Uint8Array {
  if (result[0] !== MARK) return result;
  if (result[1] === ESCAPED) return result.subarray(2);
  if (result[1] !== REJECTED) return result;
  const { code, message, details }: Refusal = JSON.parse(asBuffer(result).toString("utf8", 2));
  throw new CommandRejected("write", code, message, details);
}
