// A binary client-streaming call of the Connect protocol, directly on an HTTP/2 stream. Large chunks are written without copying.
// connect-node's client copies each one several times, which takes three times the CPU, and V8 collects the copies late, which
// would cause most of the memory growth of a node that sends a snapshot.

import type { ClientHttp2Stream, OutgoingHttpHeaders } from "node:http2";
import { Code, ConnectError } from "@connectrpc/connect";
import { MessageStream, STREAM_HEADERS, type StreamEnd } from "../../../rpc/sessions/message-stream.js";
import type { StreamSource } from "../../../rpc/sessions/stream-source.js";
import { FRAME_PREFIX_BYTES, writeFramePrefix } from "../../../rpc/wire/message-frames.js";
import { onAbortOf } from "../../../util/shared-signal.js";

export interface UploadOptions {
  readonly path: string;
  readonly headers: OutgoingHttpHeaders;
  readonly maxResponseBytes: number;
  /** Cancels the call, which then throws the signal's reason. */
  readonly signal: AbortSignal;
}

/** One encoded message, as parts that are concatenated on the wire. */
export type EncodedMessage = readonly Uint8Array[];

/**
 * Sends each message after the previous one has left this process, and resolves with the response. Sending stops if the peer
 * responds early, which is how it rejects the call.
 * @throws the signal's reason or the error of `messages`; TransportError; ConnectError if the peer responded with an error.
 */
export async function upload(
  source: StreamSource,
  { path, headers, maxResponseBytes, signal }: UploadOptions,
  messages: AsyncIterable<EncodedMessage>,
): Promise<Uint8Array> {
  signal.throwIfAborted();
  const request = await source.request("POST", path, { ...headers, ...STREAM_HEADERS });
  let response: Uint8Array | undefined;
  let onEnd = (_: StreamEnd): void => {};
  let stopListening = (): void => {};
  const stream = new MessageStream(request, {
    source,
    maxBytes: maxResponseBytes,
    onMessage: (message) => {
      response = message;
    },
    onEnd: (end) => onEnd(end),
  });
  try {
    signal.throwIfAborted();
    const end = await new Promise<StreamEnd>((resolve, reject) => {
      onEnd = resolve;
      stopListening = onAbortOf(signal, () => reject(signal.reason));
      sendAll(request, messages).catch(reject);
    });
    if (end.kind === "refused") throw errorOfStatus(end.status);
    if (end.error !== undefined) throw end.error;
    if (response === undefined) throw new ConnectError("the peer's response has no message", Code.Internal);
    return response;
  } finally {
    stopListening();
    stream.cancel();
  }
}

/** Resolves when everything is written or the stream has ended. Rejects only if `messages` throws. */
async function sendAll(stream: ClientHttp2Stream, messages: AsyncIterable<EncodedMessage>): Promise<void> {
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

/** A gRPC server reports an unknown path and content type with status 200. */
const NOT_SERVED: ReadonlySet<number> = new Set([200, 404, 405, 415, 501]);

function errorOfStatus(status: number): ConnectError {
  if (!NOT_SERVED.has(status))
    return new ConnectError(`the peer responded with HTTP ${status}`, Code.Unknown);
  const problem = `the peer does not serve this call (it responded with ${status === 200 ? "gRPC" : `HTTP ${status}`})`;
  return new ConnectError(`${problem}: is its address a --listen address?`, Code.Unimplemented);
}
