// Estimates the memory that a JSON text takes once it is decoded. That depends on the number of its values, not on its length: two
// characters can become hundreds of bytes.

import { endOfString } from "../../../util/json.js";

/** The bytes for each character, for each further item or field, for each name of a field, and for each array or object with its first item. */
interface Costs {
  readonly character: number;
  readonly item: number;
  readonly name: number;
  readonly array: number;
  readonly object: number;
}

/** The plain data, and one copy of it, as a schema makes. */
export const AS_PLAIN_DATA: Costs = { character: 2, item: 16, name: 96, array: 96, object: 128 };
/** The plain data, a `google.protobuf.Value` of it, and the encoding of that. */
export const AS_PROTOBUF_VALUE: Costs = { character: 3, item: 140, name: 96, array: 560, object: 280 };

export function decodedBytesOf(text: string, { character, item, name, array, object }: Costs): number {
  let bytes = character * text.length;
  for (let at = 0; at < text.length; at += 1) {
    const char = text[at];
    if (char === ",") bytes += item;
    else if (char === ":") bytes += name;
    else if (char === "[") bytes += array;
    else if (char === "{") bytes += object;
    else if (char === '"') {
      const end = endOfString(text, at);
      if (end === -1) break;
      at = end - 1;
    }
  }
  return bytes;
}
