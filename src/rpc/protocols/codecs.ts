// The binary and the JSON encoding of messages.

import {
  create,
  type DescMessage,
  fromBinary,
  fromJson,
  fromJsonString,
  type JsonValue,
  type JsonWriteOptions,
  type Message,
  type MessageInitShape,
  toBinary,
} from "@bufbuild/protobuf";
import { reflect } from "@bufbuild/protobuf/reflect";
import { Code, ConnectError } from "@connectrpc/connect";
import type { UniversalHandlerOptions } from "@connectrpc/connect/protocol";
import { hasEscapedKey, parseJson } from "../../util/json.js";
import { decodeMessage, encodeMessage } from "../../util/protobuf/codec.js";
import { messageOf } from "../../util/thrown.js";
import type { Encoded } from "../wire/byte-chain.js";
import { decodedBinaryBytes } from "./decoded-size.js";
import { decodedJsonBytes, withExactNumbers } from "./json-scan.js";
import { ownEncoding } from "./shared-encoding.js";
import { encodeJson } from "./sliced-json.js";

type CodecOptions = Pick<UniversalHandlerOptions, "binaryOptions" | "jsonOptions">;

export interface Codec {
  /** The name of the encoding in content types. */
  readonly name: "proto" | "json";
  /** Estimates the memory of decoding a message, without allocating it. May stop counting above `maxBytes`. */
  decodedBytes(schema: DescMessage, bytes: Uint8Array, maxBytes: number): number;
  /** @throws ConnectError `InvalidArgument` */
  decode(schema: DescMessage, bytes: Uint8Array, options: CodecOptions): Message;
  /**
   * Returns a promise if the message is too large for one turn of the event loop.
   * @param isReserved the message counts against the memory budget already
   */
  encode(
    schema: DescMessage,
    message: MessageInitShape<DescMessage>,
    options: CodecOptions,
    isReserved?: boolean,
  ): Encoded | Promise<Encoded>;
}

export const BINARY: Codec = {
  name: "proto",
  decodedBytes: decodedBinaryBytes,
  decode: (schema, bytes, { binaryOptions }) => {
    try {
      return binaryOptions === undefined
        ? decodeMessage(schema, bytes)
        : fromBinary(schema, bytes, binaryOptions);
    } catch (error) {
      const problem = `the request is not a valid ${schema.typeName}: ${messageOf(error)}`;
      throw invalidRequest(schema, problem);
    }
  },
  encode: (schema, message, { binaryOptions }) =>
    ownEncoding(message) ??
    (binaryOptions === undefined
      ? encodeMessage(schema, message)
      : toBinary(schema, create(schema, message), binaryOptions)),
};

/** Parsers quote the input in their errors. */
const MAX_PROBLEM_LENGTH = 500;

export function jsonCodec(defaults: Partial<JsonWriteOptions>): Codec {
  return {
    name: "json",
    decodedBytes: (_, bytes) => decodedJsonBytes(bytes),
    decode: (schema, bytes, { jsonOptions }) => {
      try {
        const text = holdsAnyJson(schema) ? new TextDecoder().decode(bytes) : withExactNumbers(bytes);
        const options = { ignoreUnknownFields: true, ...jsonOptions };
        // `fromJsonString` may misread a key with an escape, but `fromJson` cannot refuse duplicate keys.
        const message = fromJsonString(schema, text, options);
        return hasEscapedKey(text) ? fromJson(schema, parseJson(text) as JsonValue, options) : message;
      } catch (error) {
        throw invalidRequest(schema, messageOf(error).slice(0, MAX_PROBLEM_LENGTH));
      }
    },
    encode: (schema, message, { jsonOptions }, isReserved) =>
      encodeJson(reflect(schema, create(schema, message)), { ...jsonOptions, ...defaults }, isReserved),
  };
}

export const JSON_CODEC = jsonCodec({});

/** The levels of a `google.protobuf.Value` count against the decoder's limit, but those of a text do not. */
function invalidRequest(schema: DescMessage, problem: string): ConnectError {
  const isTooDeep = "inputText" in schema.field && problem.includes("recursion depth");
  const remedy = isTooDeep ? "; send a deeply nested input as JSON text in inputText" : "";
  return new ConnectError(problem + remedy, Code.InvalidArgument);
}

const holdsAnyJsonBySchema = new WeakMap<DescMessage, boolean>();

/** Returns whether the message can contain a `google.protobuf.Value`, in which a quoted number would become a string. */
function holdsAnyJson(schema: DescMessage): boolean {
  let result = holdsAnyJsonBySchema.get(schema);
  if (result === undefined) {
    const reachable = new Set([schema]);
    for (const { fields } of reachable) for (const { message } of fields) if (message) reachable.add(message);
    result = [...reachable].some(({ typeName }) => typeName === "google.protobuf.Value");
    holdsAnyJsonBySchema.set(schema, result);
  }
  return result;
}
