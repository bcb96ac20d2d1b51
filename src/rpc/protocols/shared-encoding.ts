// Responses that many clients receive, such as the events of watches, share the binary encoding of their common parts. This
// relies on protobuf's rule that concatenated encodings decode as one merged message.

import type { DescField, DescMessage, MessageShape } from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { encodeMessage } from "../../util/protobuf/codec.js";
import type { Encoded } from "../wire/byte-chain.js";

const ENCODE = Symbol("encode");

interface SelfEncoding {
  [ENCODE]?: (() => Encoded) | undefined;
}

/** Makes the binary codec call `encode` for this message. Other codecs read its fields, so both must agree. */
export function withEncoder<T extends object>(message: T, encode: () => Encoded): T {
  const marked: SelfEncoding = message;
  marked[ENCODE] = encode;
  return message;
}

export function ownEncoding(message: object & SelfEncoding): Encoded | undefined {
  return message[ENCODE]?.();
}

/**
 * Drops everything that an encoded message refers to. Each generator through which a stream's message has passed keeps it alive
 * until the next one, which may take hours.
 */
export function emptyMessage(message: Record<string, unknown> & SelfEncoding): void {
  for (const name in message) if (typeof message[name] === "object") message[name] = undefined;
  if (message[ENCODE] !== undefined) message[ENCODE] = undefined;
}

/** Returns a function that encodes a message as the given field of its parent, once for each object. Do not change them later. */
export function sharedFieldEncoder<D extends DescMessage>(
  { number }: DescField,
  schema: D,
): (message: MessageShape<D>) => Uint8Array {
  const encodings = new WeakMap<MessageShape<D>, Uint8Array>();
  return (message) => {
    let encoded = encodings.get(message);
    if (encoded === undefined) {
      encoded = new BinaryWriter()
        .tag(number, WireType.LengthDelimited)
        .bytes(encodeMessage(schema, message))
        .finish();
      encodings.set(message, encoded);
    }
    return encoded;
  };
}
