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
import { ownEncoding } from "./shared-encoding.js";
import { encodeJson } from "./sliced-json.js";

const QUOTE = '"'.charCodeAt(0);
const ESCAPE = "\\".charCodeAt(0);
const STRUCTURAL = byteSet("{[,:");
const NUMERIC = byteSet("0123456789+-.eE");
/** The text, the parsed strings and the message each have a copy. */
const COPIES = 3;
/** One parsed value, and the field or nested message that it becomes. */
const VALUE_BYTES = 256;
/** 2^53 has this many digits. */
const MIN_UNSAFE_DIGITS = 16;
const DECODER = new TextDecoder();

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

/** Estimates the memory of parsing the text into a message. */
function decodedJsonBytes(json: Uint8Array): number {
  let values = 1;
  for (let at = 0; at < json.length; at += 1) {
    const byte = json[at] ?? 0;
    if (byte === QUOTE) at = endOfString(json, at);
    else values += STRUCTURAL[byte] ?? 0;
  }
  return COPIES * json.length + values * VALUE_BYTES;
}

/**
 * Returns the text with quotes around the numbers that `JSON.parse` would round. Python and PHP send 64-bit ids as JSON numbers, and
 * protobuf's JSON mapping accepts every number as a string too.
 */
function withExactNumbers(json: Uint8Array): string {
  let text = "";
  let copied = 0;
  for (let at = 0; at < json.length; at += 1) {
    if (json[at] === QUOTE) at = endOfString(json, at);
    if (NUMERIC[json[at] ?? 0] !== 1) continue;
    const start = at;
    while (NUMERIC[json[at + 1] ?? 0] === 1) at += 1;
    if (at + 1 - start < MIN_UNSAFE_DIGITS) continue;
    const number = DECODER.decode(json.subarray(start, at + 1));
    if (!(Math.abs(Number(number)) > Number.MAX_SAFE_INTEGER)) continue;
    text += `${DECODER.decode(json.subarray(copied, start))}"${number}"`;
    copied = at + 1;
  }
  return text + DECODER.decode(json.subarray(copied));
}

/** Returns the position of the closing quote. */
function endOfString(json: Uint8Array, opening: number): number {
  let at = opening + 1;
  while (at < json.length && json[at] !== QUOTE) at += json[at] === ESCAPE ? 2 : 1;
  return at;
}

function byteSet(characters: string): Uint8Array {
  const set = new Uint8Array(256);
  for (const byte of Buffer.from(characters)) set[byte] = 1;
  return set;
}
