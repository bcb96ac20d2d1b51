// Encodes and decodes Raft messages. Each received message is checked here, so that its sender learns of a broken rule.

import { fromBinary } from "@bufbuild/protobuf";
import { WireType } from "@bufbuild/protobuf/wire";
import { type Message, MessageSchema, MessageType } from "../../../gen/eraftpb_pb.js";
import { FRAME_PREFIX_BYTES, framed, writeFramePrefix } from "../../../rpc/wire/message-frames.js";
import { BackwardWriter } from "../../../util/protobuf/backward-writer.js";
import { encodeMessage, readCompiled, writeMessage } from "../../../util/protobuf/codec.js";
import { WireReader } from "../../../util/protobuf/wire.js";
import { messageOf } from "../../../util/thrown.js";
import { findDefect, isForwardable, type MessageDefect } from "../../core/input/message-rules.js";
import { ARENA_CHUNK_BYTES, copyBytes, EntryArena, NO_BYTES } from "../../core/messages.js";
import type { GroupId, NodeId } from "../../core/types.js";
import { hasStampedKey } from "../../shared/stamped-key.js";

/** V8 keeps arrays up to this size on its heap, which is cheaper than a view of a chunk. Heartbeats are this small. */
const TINY_BYTES = 64;
/** A larger entry is copied alone. It would leave much of a chunk to the start of an entry that does not fit, and is copied again. */
const MAX_SHARING_BYTES = ARENA_CHUNK_BYTES / 4;
/** The type of a MsgAppend that has a stamped key, on the wire only. Version 0.15.0 refuses it, and so never stores such an entry. */
const APPEND_WITH_STAMPED_KEY: number = 100;

/**
 * The reason why a received message is rejected.
 *
 * | code | meaning |
 * | --- | --- |
 * | `malformed` | invalid protobuf, or fields that contradict each other |
 * | `unknownEnum` | a message or entry type of a newer version, or of another protocol |
 * | `termMissing` | term 0 where the sender must have a term |
 * | `wrongRecipient` | addressed to another node |
 * | `wrongSender` | without a sender, from this node itself, or not from the node that sent the envelope |
 * | `localType` | a type that is never sent over the network |
 * | `tooLarge` | larger than the limit |
 */
export type EnvelopeErrorCode = MessageDefect["code"] | "tooLarge";

export class EnvelopeError extends Error {
  override readonly name = "EnvelopeError";
  constructor(
    readonly code: EnvelopeErrorCode,
    message: string,
  ) {
    super(message);
  }
}

export interface MessageExpectation {
  /** The id of this node, which is the only valid `to`. */
  readonly self: NodeId;
  /** The node that sent the envelope, if it is known. */
  readonly sender?: NodeId | undefined;
  /** The size limit of one message. */
  readonly maxMessageBytes?: number | undefined;
}

/** Encodes each message separately. */
export function encodeMessages(messages: readonly Message[]): Uint8Array[] {
  return messages.map((message) => encodeMessage(MessageSchema, message, { writeUnknownFields: false }));
}

/** The size of the tag and length of a message in an envelope. */
const ENVELOPE_PREFIX_BYTES = 8;

/** The size of the tag, length and id of a group in an envelope. */
const GROUP_PREFIX_BYTES = ENVELOPE_PREFIX_BYTES + 11;

/** The frame prefix and the other fields of a StreamRaftMessagesRequest. */
const STREAM_PREFIX_BYTES = FRAME_PREFIX_BYTES + 2 + ENVELOPE_PREFIX_BYTES;

/** The messages of one group in an envelope. */
export interface EnvelopePart {
  readonly group: { readonly id: GroupId };
  readonly messages: readonly Message[];
  /** The sum of their `messageBytesBound`. */
  readonly bytes: number;
}

export interface EncodedEnvelope {
  /** A SendRaftMessageRequest at the end of `memory`. */
  readonly body: Uint8Array;
  readonly memory: Buffer;
}

/** How much memory `encodeEnvelope` and `frameOf` need. */
export function envelopeBytesBound(parts: readonly EnvelopePart[]): number {
  let bound = STREAM_PREFIX_BYTES;
  for (const { messages, bytes } of parts)
    bound += GROUP_PREFIX_BYTES + messages.length * ENVELOPE_PREFIX_BYTES + bytes;
  return bound;
}

/** Turns an envelope into a framed StreamRaftMessagesRequest, without copying it. */
export function frameOf({ body, memory }: EncodedEnvelope, confirm: boolean): Uint8Array {
  const writer = new BackwardWriter(memory);
  writer.position -= body.length;
  writer.close(1, memory.length);
  writer.small(2, confirm ? 1 : 0);
  const frame = memory.subarray(writer.position - FRAME_PREFIX_BYTES);
  writeFramePrefix(frame, frame.length - FRAME_PREFIX_BYTES);
  return frame;
}

/** A framed StreamRaftMessagesRequest that has only `confirm`. */
export const CONFIRMATION_REQUEST: Uint8Array = framed(Uint8Array.of(2 << 3, 1));

/** Encodes a SendRaftMessageRequest into `memory` without copying each message, and returns a view of it. */
export function encodeEnvelope(parts: readonly EnvelopePart[], memory: Buffer): Uint8Array {
  const writer = new BackwardWriter(memory);
  for (let nth = parts.length - 1; nth >= 0; nth -= 1) {
    const part = parts[nth];
    if (part === undefined) continue;
    const { group, messages } = part;
    const end = writer.position;
    // Group 0 has its own field, which every version understands.
    const field = group.id === 0n ? 1 : 2;
    for (let at = messages.length - 1; at >= 0; at -= 1) {
      const message = messages[at];
      if (message === undefined) continue;
      const messageEnd = writer.position;
      writeMessage(MessageSchema, withWireType(message), writer);
      writer.close(field, messageEnd);
    }
    if (group.id === 0n) continue;
    writer.varint64(group.id);
    writer.tag(1, WireType.Varint);
    writer.close(2, end);
  }
  return writer.written();
}

function withWireType(message: Message): Message {
  const isMarked = message.msgType === MessageType.MsgAppend && message.entries.some(hasStampedKey);
  return isMarked ? { ...message, msgType: APPEND_WITH_STAMPED_KEY } : message;
}

/**
 * Decodes one message and checks everything about it that can be checked without the node's state.
 * @throws EnvelopeError, and no other error
 */
export function decodeMessage(bytes: Uint8Array, expect: MessageExpectation): Message {
  const limit = expect.maxMessageBytes ?? Number.POSITIVE_INFINITY;
  if (bytes.length > limit) {
    throw new EnvelopeError(
      "tooLarge",
      `a message of ${bytes.length} bytes exceeds the limit of ${limit} (maxMessageBytes): raise it on every node, or lower maxSizePerMsg`,
    );
  }
  let message: Message;
  try {
    message = readMessage(bytes);
  } catch (error) {
    throw new EnvelopeError(
      "malformed",
      `${bytes.length} bytes are not a valid eraftpb.Message: ${messageOf(error)}`,
    );
  }
  if (message.msgType === APPEND_WITH_STAMPED_KEY) message.msgType = MessageType.MsgAppend;
  const { msgType, from } = message;
  if (expect.sender !== undefined && from !== expect.sender && from !== 0n && !isForwardable(msgType)) {
    throw new EnvelopeError(
      "wrongSender",
      `${MessageType[msgType] ?? "a message"} is from node ${from}, but node ${expect.sender} sent it`,
    );
  }
  const defect = findDefect(message, expect.self, "peer");
  if (defect !== undefined) throw new EnvelopeError(defect.code, defect.detail);
  return message;
}

/**
 * Decodes an eraftpb.Message into entries that the core can keep as they are: frozen, and copied out of the request.
 * @throws the errors of `fromBinary`
 */
export function readMessage(bytes: Uint8Array): Message {
  const message = readCompiled(MessageSchema, new CopyingReader(bytes)) ?? readByReflection(bytes);
  for (const entry of message.entries) Object.freeze(entry);
  return message;
}

function readByReflection(bytes: Uint8Array): Message {
  // Unknown fields are never sent on, so they are not kept.
  const message = fromBinary(MessageSchema, bytes, { readUnknownFields: false });
  const arena = new EntryArena(message.entries);
  for (const entry of message.entries) {
    entry.data = arena.copy(entry.data);
    entry.context = arena.copy(entry.context);
  }
  message.context = copyBytes(message.context);
  return message;
}

/** Copies the input in chunks. One copy serves many entries, and no entry keeps a whole request alive. */
class CopyingReader extends WireReader {
  #chunk = NO_BYTES;
  /** The position in the input at which the chunk begins. */
  #chunkStart = 0;

  protected override slice(start: number, end: number, messageEnd: number): Uint8Array {
    if (this.input.length <= TINY_BYTES) return copyBytes(this.input.subarray(start, end));
    if (end > this.#chunkStart + this.#chunk.length) {
      const rest = messageEnd - start;
      const length = rest > MAX_SHARING_BYTES ? rest : Math.min(ARENA_CHUNK_BYTES, this.input.length - start);
      // Recent versions of Node would take a whole chunk from their pool, and it would keep a much larger buffer alive.
      this.#chunk = length <= MAX_SHARING_BYTES ? Buffer.allocUnsafe(length) : Buffer.allocUnsafeSlow(length);
      this.#chunk.set(this.input.subarray(start, start + length));
      this.#chunkStart = start;
    }
    const { buffer, byteOffset } = this.#chunk;
    return new Uint8Array(buffer, byteOffset + start - this.#chunkStart, end - start);
  }
}
