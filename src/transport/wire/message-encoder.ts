// A fast encoder for eraftpb.Message, which every append to every peer passes through. It writes from back to front, so one pass is
// enough. A property test checks that the bytes equal those of protobuf-es.

import type { Entry, Message, Snapshot } from "../../gen/eraftpb_pb.js";
import type { BackwardWriter } from "../../rpc/wire/backward-writer.js";

const MAX_VARINT_BYTES = 10;
// A tag of at most two bytes and a length of at most five.
const MAX_PREFIX_BYTES = 7;
const MAX_SCALARS_BYTES = 17 * (MAX_VARINT_BYTES + 2);

/** Returns a close upper bound for the size that `encodeMessageInto` writes. */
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

/** Writes the fields in descending order, because the writer goes backwards. */
export function encodeMessageInto(writer: BackwardWriter, message: Message): void {
  writer.bigint(100, message.bootstrapId ?? 0n);
  writer.bigint(16, message.priority);
  writer.bigint(15, message.commitTerm);
  writer.bigint(14, message.deprecatedPriority);
  writer.bigint(13, message.requestSnapshot);
  writer.bytes(12, message.context);
  writer.bigint(11, message.rejectHint);
  writer.small(10, message.reject ? 1 : 0);
  if (message.snapshot !== undefined) encodeSnapshot(writer, 9, message.snapshot);
  writer.bigint(8, message.commit);
  for (let at = message.entries.length - 1; at >= 0; at -= 1) {
    const entry = message.entries[at];
    if (entry !== undefined) encodeEntry(writer, 7, entry);
  }
  writer.bigint(6, message.index);
  writer.bigint(5, message.logTerm);
  writer.bigint(4, message.term);
  writer.bigint(3, message.from);
  writer.bigint(2, message.to);
  writer.small(1, message.msgType);
}

function encodeEntry(writer: BackwardWriter, field: number, entry: Entry): void {
  const end = writer.position;
  writer.bytes(6, entry.context);
  writer.small(5, entry.syncLog ? 1 : 0);
  writer.bytes(4, entry.data);
  writer.bigint(3, entry.index);
  writer.bigint(2, entry.term);
  writer.small(1, entry.entryType);
  writer.close(field, end);
}

function encodeSnapshot(writer: BackwardWriter, field: number, snapshot: Snapshot): void {
  const end = writer.position;
  const metadata = snapshot.metadata;
  if (metadata !== undefined) {
    const metadataEnd = writer.position;
    writer.bigint(3, metadata.term);
    writer.bigint(2, metadata.index);
    const confState = metadata.confState;
    if (confState !== undefined) {
      const confStateEnd = writer.position;
      writer.small(5, confState.autoLeave ? 1 : 0);
      writer.packed(4, confState.learnersNext);
      writer.packed(3, confState.votersOutgoing);
      writer.packed(2, confState.learners);
      writer.packed(1, confState.voters);
      writer.close(1, confStateEnd);
    }
    writer.close(2, metadataEnd);
  }
  writer.bytes(1, snapshot.data);
  writer.close(field, end);
}
