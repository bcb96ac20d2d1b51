// Reads the complete response of a call from its stream.

import type { ClientHttp2Stream, IncomingHttpHeaders, OutgoingHttpHeaders } from "node:http2";
import { classifyReset, TransportError } from "../transport-errors.js";

/** The part of a session that calls use. */
export interface StreamSource {
  request(method: string, path: string, headers: OutgoingHttpHeaders): Promise<ClientHttp2Stream>;
  notifyResponseByteRead(stream: ClientHttp2Stream): void;
  /** Whether the stream's session is still the one for new calls. */
  isCurrent(stream: ClientHttp2Stream): boolean;
  /** Identifies the session that new calls use, if there is one. It changes with every reconnect. */
  readonly connection: object | undefined;
}

export interface StreamResponse {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly trailers: IncomingHttpHeaders;
  readonly body: Buffer;
  /** False if the stream was reset, or its session ended, before the response was complete. */
  readonly isWhole: boolean;
}

export const NGHTTP2_CANCEL = 8;

/** @throws TransportError if the response is too large or missing */
export function responseOn(
  source: StreamSource,
  stream: ClientHttp2Stream,
  maxBytes: number,
): Promise<StreamResponse> {
  return new Promise((resolve, reject) => {
    let headers: IncomingHttpHeaders = {};
    let trailers: IncomingHttpHeaders = {};
    let status = 0;
    let complete = false;
    let received = 0;
    const chunks: Buffer[] = [];
    // The `close` handler reports the failure.
    stream.on("error", () => undefined);
    stream.on("response", (answered) => {
      headers = answered;
      status = answered[":status"] ?? 0;
      source.notifyResponseByteRead(stream);
    });
    stream.on("trailers", (last) => {
      trailers = last;
    });
    stream.on("data", (chunk: Buffer) => {
      received += chunk.length;
      if (received > maxBytes) {
        reject(new TransportError("tooLarge", `the response exceeds ${maxBytes} bytes`));
        stream.close(NGHTTP2_CANCEL);
        return;
      }
      chunks.push(chunk);
    });
    stream.on("end", () => {
      complete = true;
      const body = chunks.length === 1 ? (chunks[0] ?? Buffer.alloc(0)) : Buffer.concat(chunks);
      // `end` also comes when the session died before any response.
      if (status !== 0) resolve({ status, headers, trailers, body, isWhole: (stream.rstCode ?? 0) === 0 });
    });
    stream.on("close", () => {
      if (complete && status !== 0) return;
      reject(noResponse(stream));
    });
  });
}

export function noResponse({ rstCode }: ClientHttp2Stream): TransportError {
  return new TransportError(
    classifyReset(rstCode),
    `the call ended without a response (HTTP/2 code ${rstCode})`,
  );
}
