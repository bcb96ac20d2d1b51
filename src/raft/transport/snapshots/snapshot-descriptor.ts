// Reads and validates the descriptor in a MsgSnapshot: the body's file name, size and checksum.

import { fromBinary } from "@bufbuild/protobuf";
import type { Message } from "../../../gen/eraftpb_pb.js";
import { type SnapshotDescriptor, SnapshotDescriptorSchema } from "../../../gen/records/raft_pb.js";
import { describeError } from "../../../rpc/transport-errors.js";
import { EnvelopeError } from "../wire/envelope.js";

// The name becomes a file name on the receiver.
const SNAPSHOT_ID = /^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$/;

const SMALL_BYTES = 1024 * 1024;

/** Small snapshots have their own concurrency limit. With many groups most are small, and a large one may take an hour. */
export function isSmall(descriptor: SnapshotDescriptor | undefined): boolean {
  return descriptor === undefined || descriptor.sizeBytes <= SMALL_BYTES;
}

/**
 * Returns the snapshot's descriptor, or undefined if the snapshot has no body.
 * @throws EnvelopeError `malformed` or `tooLarge`.
 */
export function bodyOf(message: Message, maxSnapshotBytes: number): SnapshotDescriptor | undefined {
  const data = message.snapshot?.data;
  if (data === undefined || data.length === 0) return undefined;
  let descriptor: SnapshotDescriptor;
  try {
    descriptor = fromBinary(SnapshotDescriptorSchema, data);
  } catch (error) {
    throw new EnvelopeError(
      "malformed",
      `Snapshot.data is not a SnapshotDescriptor: ${describeError(error)}`,
    );
  }
  if (descriptor.sizeBytes === 0n) return undefined;
  if (!SNAPSHOT_ID.test(descriptor.snapshotId)) {
    throw new EnvelopeError(
      "malformed",
      `the snapshot id ${JSON.stringify(descriptor.snapshotId)} is not a name of letters, digits, dots, dashes and underscores`,
    );
  }
  if (descriptor.sizeBytes > BigInt(Math.min(maxSnapshotBytes, Number.MAX_SAFE_INTEGER))) {
    throw new EnvelopeError(
      "tooLarge",
      `snapshot ${descriptor.snapshotId} of ${descriptor.sizeBytes} bytes exceeds maxSnapshotBytes (${maxSnapshotBytes})`,
    );
  }
  return descriptor;
}
