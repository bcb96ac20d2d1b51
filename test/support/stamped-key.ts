// The entry of a keyed write to a state machine that uses the time.

import type { Entry } from "../../src/gen/eraftpb_pb.js";
import { digestOf, tagOf } from "../../src/raft/runtime/receipts/tag.js";
import { encodeStamp } from "../../src/raft/runtime/time/stamp.js";

export const TAG: Uint8Array = tagOf("key", digestOf("command"), false);
export const STAMP: Uint8Array = encodeStamp(1, () => 0);

export function withContext(entries: readonly Entry[], ...parts: Uint8Array[]): Entry[] {
  return entries.map((entry) => ({ ...entry, context: new Uint8Array(Buffer.concat(parts)) }));
}
