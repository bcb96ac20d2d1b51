// Shared helpers of the transport tests: a recording logger, the system clock, and message builders.

import { create, toBinary } from "@bufbuild/protobuf";
import { expect } from "vitest";
import {
  ConfStateSchema,
  EntrySchema,
  type Message,
  MessageSchema,
  MessageType,
  SnapshotMetadataSchema,
  SnapshotSchema,
} from "../../../../src/gen/eraftpb_pb.js";
import { MembershipRecordSchema, SnapshotDescriptorSchema } from "../../../../src/gen/records/raft_pb.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import type { Logger } from "../../../../src/util/logger.js";

/** Matches only empty counts. In `toMatchObject`, a plain empty object would match anything. */
export const NONE: unknown = expect.toSatisfy((counts: object) => Object.keys(counts).length === 0);

export { systemClock } from "../../../../src/util/system-clock.js";

export class RecordingLogger implements Logger {
  readonly lines: { level: string; fields: object; message: string }[] = [];
  debug(fields: object, message: string): void {
    this.lines.push({ level: "debug", fields, message });
  }
  info(fields: object, message: string): void {
    this.lines.push({ level: "info", fields, message });
  }
  warn(fields: object, message: string): void {
    this.lines.push({ level: "warn", fields, message });
  }
  error(fields: object, message: string): void {
    this.lines.push({ level: "error", fields, message });
  }
  count(level: string, message: string): number {
    return this.lines.filter((line) => line.level === level && line.message === message).length;
  }
}

/** An append of `count` entries of `bytes` each, after `index`. */
export function append(from: NodeId, to: NodeId, index: bigint, bytes = 16, count = 1): Message {
  return create(MessageSchema, {
    msgType: MessageType.MsgAppend,
    from,
    to,
    term: 3n,
    logTerm: 2n,
    index,
    entries: Array.from({ length: count }, (_, at) =>
      create(EntrySchema, { term: 3n, index: index + BigInt(at) + 1n, data: new Uint8Array(bytes).fill(7) }),
    ),
  });
}

export function heartbeat(from: NodeId, to: NodeId, commit = 1n): Message {
  return create(MessageSchema, { msgType: MessageType.MsgHeartbeat, from, to, term: 3n, commit });
}

export function snapshotMessage(
  from: NodeId,
  to: NodeId,
  snapshotId: string,
  sizeBytes: number,
  crc32 = 0,
): Message {
  const confState = create(ConfStateSchema, { voters: [from, to] });
  const descriptor = create(SnapshotDescriptorSchema, {
    snapshotId,
    sizeBytes: BigInt(sizeBytes),
    crc32,
    membership: create(MembershipRecordSchema, { confState, index: 9n }),
  });
  return create(MessageSchema, {
    msgType: MessageType.MsgSnapshot,
    from,
    to,
    term: 3n,
    snapshot: create(SnapshotSchema, {
      data: sizeBytes === 0 ? new Uint8Array(0) : toBinary(SnapshotDescriptorSchema, descriptor),
      metadata: create(SnapshotMetadataSchema, { index: 9n, term: 2n, confState }),
    }),
  });
}
