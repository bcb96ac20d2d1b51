// Encodes and decodes messages for transports between `RawNode`s, in the protobuf format that raft-rs uses.

import { fromBinary, toBinary } from "@bufbuild/protobuf";
import { type Message, MessageSchema } from "../../gen/eraftpb_pb.js";
import { MessageInvalid } from "./errors.js";
import { copyBytes } from "./messages.js";

/**
 * Encodes a message as protobuf, in the format that raft-rs uses.
 * @throws MessageInvalid for a number outside uint64
 */
export function encodeMessage(message: Message): Uint8Array {
  try {
    return toBinary(MessageSchema, message);
  } catch (error) {
    throw new MessageInvalid("the message cannot be encoded", { cause: error });
  }
}

/**
 * Decodes a message for `RawNode.step`. The result shares no memory with `bytes`.
 * @throws MessageInvalid if the bytes are not a valid eraftpb.Message
 */
export function decodeMessage(bytes: Uint8Array): Message {
  try {
    // Drop unknown fields, because a field from a newer version could not be written back.
    return fromBinary(MessageSchema, copyBytes(bytes), { readUnknownFields: false });
  } catch (error) {
    throw new MessageInvalid(`${bytes.length} bytes are not a valid eraftpb.Message`, { cause: error });
  }
}
