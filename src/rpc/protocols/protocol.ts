// Defines the differences between gRPC, gRPC-Web, Connect and the JSON gateway. Everything else about a call is in the pipeline.

import { Code, ConnectError } from "@connectrpc/connect";
import type { HttpStream } from "../http-stream.js";
import { ByteChain, coalesced, type Encoded, piecesOf } from "../wire/byte-chain.js";
import {
  FRAME_PREFIX_BYTES,
  type Frame,
  FrameReader,
  framed,
  writeFramePrefix,
} from "../wire/message-frames.js";
import type { Codec } from "./codecs.js";

/** Splits a request body into messages. Its methods throw a ConnectError or FrameTooLarge. */
export interface MessageReader {
  /** The memory of the incomplete message. */
  readonly heldBytes: number;
  push(piece: Buffer): Iterable<Frame>;
  /** Returns the message that the end of the body completes, if any. */
  end(): Frame | undefined;
}

export interface ResponseFrame {
  readonly flags: number;
  readonly body: Encoded;
}

/** The headers and trailers that a handler has set. */
export interface ResponseMetadata {
  readonly headersSet?: Headers | undefined;
  readonly trailersSet?: Headers | undefined;
  /** The name of the compression that messages of the response may use. */
  readonly encoding?: string | undefined;
}

export interface Protocol {
  readonly name: "connect" | "grpc" | "grpc-web";
  readonly codec: Codec;
  /** The names of the headers that negotiate compression. Undefined if the protocol has none. */
  readonly compression: { readonly header: string; readonly acceptHeader: string } | undefined;
  readonly timeoutHeader: string;
  parseTimeout(value: string | null, maxMs: number): { timeoutMs?: number; error?: ConnectError | undefined };
  reader(maxBytes: number, isCompressed: boolean): MessageReader;
  /** Sends a complete response: a single message, or an error. */
  respond(stream: HttpStream, metadata: ResponseMetadata, outcome: ResponseFrame | ConnectError): void;
  /** Undefined for a protocol that has unary calls only. */
  readonly streaming: ResponseStreaming | undefined;
}

export interface ResponseStreaming {
  begin(stream: HttpStream, metadata: ResponseMetadata): void;
  /** Returns false if the caller should wait for `drain`. */
  write(stream: HttpStream, message: ResponseFrame): boolean;
  end(stream: HttpStream, metadata: ResponseMetadata, error: ConnectError | undefined): void;
}

/** Larger messages are written after their prefix instead of being copied behind it. */
const MAX_COPIED_BYTES = 64 * 1024;

/** Implements `ResponseStreaming.write` for the protocols with length-prefixed messages. */
export function writeFrame(stream: HttpStream, { flags, body }: ResponseFrame): boolean {
  if (body.length <= MAX_COPIED_BYTES && !(body instanceof ByteChain))
    return stream.write(framed(body, flags));
  const prefix = Buffer.allocUnsafe(FRAME_PREFIX_BYTES);
  writeFramePrefix(prefix, body.length, flags);
  return writeAll(stream, new ByteChain([prefix, ...piecesOf(body)]));
}

/** Returns false if the caller should wait for `drain`. */
export function writeAll(stream: HttpStream, { pieces, length }: ByteChain): boolean {
  if (length <= MAX_COPIED_BYTES) return stream.write(Buffer.concat(pieces, length));
  let hasCapacity = true;
  for (const piece of coalesced(pieces)) hasCapacity = stream.write(piece);
  return hasCapacity;
}

/** Ends a response with its whole body. */
export function endWith(stream: HttpStream, body: Encoded): void {
  if (body instanceof ByteChain) writeAll(stream, body);
  stream.end(body instanceof ByteChain ? undefined : body);
}

/** Implements `Protocol.respond` as a stream of at most one message. */
export function respondAsStream(streaming: ResponseStreaming): Protocol["respond"] {
  return (stream, metadata, outcome) => {
    streaming.begin(stream, metadata);
    if ("body" in outcome) streaming.write(stream, outcome);
    streaming.end(stream, metadata, "body" in outcome ? undefined : outcome);
  };
}

export class FramedMessages extends FrameReader implements MessageReader {
  end(): undefined {
    if (this.heldBytes > 0)
      throw new ConnectError("protocol error: incomplete envelope", Code.InvalidArgument);
  }
}

/** Returns the headers that a handler has set, with those of the protocol in place of any of the same name. */
export function responseFields(
  { headersSet, encoding }: ResponseMetadata,
  contentType: string,
  encodingHeader: string,
): (readonly [string, string])[] {
  const fields = [...(headersSet ?? [])].filter(([name]) => !/^content-(type|length)$/.test(name));
  if (encoding !== undefined) fields.push([encodingHeader, encoding]);
  return [...fields, ["content-type", contentType]];
}
