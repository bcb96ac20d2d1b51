// Responses that many clients receive, such as the events of watches, share the binary encoding of their common parts. This
// relies on protobuf's rule that concatenated encodings decode as one merged message.

import { type DescField, type DescMessage, type MessageShape, toBinary } from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";

const ENCODE = Symbol("encode");

interface SelfEncoding {
  [ENCODE]?: () => Uint8Array;
}

/** Makes the binary codec call `encode` for this message. Other codecs read its fields, so both must agree. */
export function withEncoder<T extends object>(message: T, encode: () => Uint8Array): T {
  const marked: SelfEncoding = message;
  marked[ENCODE] = encode;
  return message;
}

export function ownEncoding(message: object & SelfEncoding): Uint8Array | undefined {
  return message[ENCODE]?.();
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
        .bytes(toBinary(schema, message))
        .finish();
      encodings.set(message, encoded);
    }
    return encoded;
  };
}
