// Encodes the start of a range's next page as an opaque token, which the client sends back.

import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { keyBytes, keyText } from "../kv-key.js";
import type { KeySpan } from "../kv-key-range.js";
import { MAX_KEY_BYTES } from "../kv-limits.js";

export interface PageToken {
  /** The revision of all pages. */
  readonly revision: bigint;
  /** The last key of the previous page. */
  readonly after: string;
  /** The store that issued the token; 0n or absent if it had no id yet. */
  readonly storeId?: bigint | undefined;
}

/** The first byte of a token. A store below format 5 has no id for it. */
const WITHOUT_STORE_ID = 1;
const WITH_STORE_ID = 2;

function headBytes(format: number | undefined): number {
  return format === WITH_STORE_ID ? 17 : 9;
}

export function encodePageToken({ revision, after, storeId = 0n }: PageToken): Uint8Array {
  const format = storeId === 0n ? WITHOUT_STORE_ID : WITH_STORE_ID;
  const head = Buffer.alloc(headBytes(format));
  head.writeUInt8(format, 0);
  head.writeBigUInt64BE(revision, 1);
  if (format === WITH_STORE_ID) head.writeBigUInt64BE(storeId, 9);
  return Buffer.concat([head, keyBytes(after)]);
}

/** @throws RaftNodeError `invalidArgument` if the token is malformed */
export function decodePageToken(bytes: Uint8Array): PageToken {
  const token = Buffer.from(bytes);
  const format = token[0];
  const key = token.subarray(headBytes(format));
  const isSound = key.length > 0 && key.length <= MAX_KEY_BYTES;
  if (!isSound || (format !== WITHOUT_STORE_ID && format !== WITH_STORE_ID)) {
    throw new RaftNodeError("invalidArgument", "page_token is invalid: use the token from the previous page");
  }
  const position = { revision: token.readBigUInt64BE(1), after: keyText(key) };
  return format === WITH_STORE_ID ? { ...position, storeId: token.readBigUInt64BE(9) } : position;
}

/** Returns the part of a span after a key. */
export function spanAfter(span: KeySpan, after: string): KeySpan {
  const last = keyBytes(after);
  const start = Buffer.concat([last, Buffer.alloc(1)]);
  return {
    start: Buffer.compare(start, span.start) > 0 ? start : span.start,
    end: span.end,
    includes: (key) => span.includes(key) && Buffer.compare(keyBytes(key), last) > 0,
  };
}
