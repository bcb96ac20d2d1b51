// Estimates the encoded size of a Raft message, for the limits of queues and the memory of envelopes.

import type { Message, Snapshot } from "../../../gen/eraftpb_pb.js";

const MAX_VARINT_BYTES = 10;
// A tag of at most two bytes and a length of at most five.
const MAX_PREFIX_BYTES = 7;
const MAX_SCALARS_BYTES = 17 * (MAX_VARINT_BYTES + 2);

/** Returns a close upper bound, which is cheaper to compute than the exact size. */
export function messageBytesBound(message: Message): number {
  let bytes = MAX_SCALARS_BYTES + message.context.length + MAX_PREFIX_BYTES;
  for (const entry of message.entries) {
    bytes += entry.data.length + entry.context.length + 3 * MAX_PREFIX_BYTES + 4 * (MAX_VARINT_BYTES + 1);
  }
  if (message.snapshot !== undefined) bytes += snapshotBytesBound(message.snapshot);
  return bytes;
}

function snapshotBytesBound(snapshot: Snapshot): number {
  let bytes = snapshot.data.length + 2 * MAX_PREFIX_BYTES;
  const metadata = snapshot.metadata;
  if (metadata === undefined) return bytes;
  bytes += MAX_PREFIX_BYTES + 2 * (MAX_VARINT_BYTES + 1);
  const confState = metadata.confState;
  if (confState === undefined) return bytes;
  const ids =
    confState.voters.length +
    confState.learners.length +
    confState.votersOutgoing.length +
    confState.learnersNext.length;
  return bytes + 5 * MAX_PREFIX_BYTES + 2 + ids * MAX_VARINT_BYTES;
}
