// A binary client-streaming call of the Connect protocol, directly on an HTTP/2 stream. Large chunks are written without copying.
// connect-node's client copies each one several times, which takes three times the CPU, and V8 collects the copies late, which
// would cause most of the memory growth of a node that sends a snapshot.

import { type ClientHttp2Stream, constants, type OutgoingHttpHeaders } from "node:http2";
import { Code, ConnectError } from "@connectrpc/connect";
import { endStreamFlag, endStreamFromJson, errorFromJsonBytes } from "@connectrpc/connect/protocol-connect";
import { noResponse, type StreamSource } from "../../rpc/sessions/stream-source.js";
import { describeError, TransportError } from "../../rpc/transport-errors.js";
import { FRAME_PREFIX_BYTES, FrameReader, writeFramePrefix } from "../../rpc/wire/message-frames.js";
import { Pieces } from "../../rpc/wire/pieces.js";

export interface UploadOptions {
  readonly path: string;
  readonly headers: OutgoingHttpHeaders;
  readonly maxResponseBytes: number;
  /** Cancels the call, which then throws the signal's reason. */
  readonly signal: AbortSignal;
}

interface UploadResponse {
  readonly status: number;
  readonly contentType: string;
  readonly body: Buffer;
}

/** One encoded message, as parts that are concatenated on the wire. */
export type MessageParts = readonly Uint8Array[];

/**
 * Sends each message after the previous one has left this process, and resolves with the response. Sending stops if the peer
 * responds early, which is how it rejects the call.
 * @throws the signal's reason or the error of `messages`; TransportError; ConnectError if the peer responded with an error.
 */
export async function upload(
  source: StreamSource,
  { path, headers, maxResponseBytes, signal }: UploadOptions,
  messages: AsyncIterable<MessageParts>,
): Promise<Uint8Array> {
  signal.throwIfAborted();
  const stream = await source.request("POST", path, {
    ...headers,
    "content-type": "application/connect+proto",
    "connect-protocol-version": "1",
  });
  const abort = () => stream.close(constants.NGHTTP2_CANCEL);
  signal.addEventListener("abort", abort, { once: true });
  if (signal.aborted) abort();
  const response = responseOn(source, stream, maxResponseBytes);
  try {
    const { status, contentType, body } = await Promise.race([
      response,
      sendAll(stream, messages).then(() => response),
    ]);
    if (status !== 200) throw errorOfResponse(status, body);
    // A gRPC server reports an unknown path and content type with status 200.
    if (contentType.startsWith("application/grpc")) throw notServed("gRPC");
    return messageIn(body);
  } catch (error) {
    throw signal.aborted ? signal.reason : error;
  } finally {
    signal.removeEventListener("abort", abort);
    if (!stream.closed) stream.close(constants.NGHTTP2_CANCEL);
  }
}

/** @throws TransportError if the response is too large or missing */
function responseOn(
  source: StreamSource,
  stream: ClientHttp2Stream,
  maxBytes: number,
): Promise<UploadResponse> {
  return new Promise((resolve, reject) => {
    const pieces = new Pieces();
    // The `close` handler reports the failure.
    stream.on("error", () => undefined);
    stream.on("close", () => reject(noResponse(stream)));
    stream.on("data", (piece: Buffer) => {
      pieces.add(piece);
      if (pieces.length <= maxBytes) return;
      reject(new TransportError("tooLarge", `the response exceeds ${maxBytes} bytes`));
      stream.close(constants.NGHTTP2_CANCEL);
    });
    stream.on("response", ({ ":status": status = 0, "content-type": contentType = "" }) => {
      source.notifyResponseByteRead(stream);
      stream.on("end", () => resolve({ status, contentType, body: pieces.take() }));
    });
  });
}

/** Resolves when everything is written or the stream has ended. Rejects only if `messages` throws. */
async function sendAll(stream: ClientHttp2Stream, messages: AsyncIterable<MessageParts>): Promise<void> {
  let written = (): void => {};
  stream.once("close", () => written());
  for await (const parts of messages) {
    if (stream.closed || stream.destroyed) return;
    const prefix = Buffer.alloc(FRAME_PREFIX_BYTES);
    writeFramePrefix(
      prefix,
      parts.reduce((bytes, part) => bytes + part.length, 0),
    );
    await new Promise<void>((resolve) => {
      written = resolve;
      stream.cork();
      stream.write(prefix);
      for (const [at, part] of parts.entries()) {
        if (at === parts.length - 1) stream.write(part, () => resolve());
        else stream.write(part);
      }
      stream.uncork();
    });
    if (stream.closed || stream.destroyed) return;
  }
  stream.end();
}

/**
 * Returns the single message of the response.
 * @throws ConnectError if the peer ended the call with an error
 */
function messageIn(body: Buffer): Uint8Array {
  let message: Uint8Array | undefined;
  for (const frame of new FrameReader(body.length).push(body)) {
    if ((frame.flags & endStreamFlag) === 0) {
      message = frame.body;
      continue;
    }
    const { error } = endStreamFromJson(frame.body);
    if (error !== undefined) throw error;
    if (message !== undefined) return message;
  }
  throw new ConnectError("the peer's response has no message, or no end-of-stream frame", Code.Internal);
}

const NOT_SERVED: ReadonlySet<number> = new Set([404, 405, 415, 501]);

function notServed(response: string): ConnectError {
  const question = "is its address a --listen address?";
  return new ConnectError(
    `the peer does not serve this call (it responded with ${response}): ${question}`,
    Code.Unimplemented,
  );
}

function errorOfResponse(status: number, body: Uint8Array): unknown {
  const fallback = NOT_SERVED.has(status)
    ? notServed(`HTTP ${status}`)
    : new ConnectError(`the peer responded with HTTP ${status}`, Code.Unknown);
  try {
    return errorFromJsonBytes(body, undefined, fallback);
  } catch (error) {
    return error instanceof ConnectError
      ? error
      : new TransportError("rejected", describeError(error), error);
  }
}
