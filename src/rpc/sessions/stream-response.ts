// What comes back on the stream of one call, as a whole.

import type { ClientHttp2Stream, IncomingHttpHeaders, OutgoingHttpHeaders } from "node:http2";
import { classifyReset, TransportError } from "../transport-errors.js";

/** What calls need of a session. */
export interface StreamSource {
  request(method: string, path: string, headers: OutgoingHttpHeaders): Promise<ClientHttp2Stream>;
  notifyResponseByteRead(stream: ClientHttp2Stream): void;
  /** Whether the stream's session is still the one for new calls. */
  isCurrent(stream: ClientHttp2Stream): boolean;
  /** Stands for the session that new calls get, if there is one: another object after every dial. */
  readonly connection: object | undefined;
}

export interface StreamResponse {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly trailers: IncomingHttpHeaders;
  readonly body: Buffer;
  /** False: the stream was reset, or its session ended, before the peer had ended its answer. */
  readonly isWhole: boolean;
}

export const NGHTTP2_CANCEL = 8;

/** @throws TransportError when the answer is too large, or does not come */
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
    // What happened is told by the answer that does not come.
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
        reject(new TransportError("tooLarge", `the answer exceeds ${maxBytes} bytes`));
        stream.close(NGHTTP2_CANCEL);
        return;
      }
      chunks.push(chunk);
    });
    stream.on("end", () => {
      complete = true;
      const body = chunks.length === 1 ? (chunks[0] ?? Buffer.alloc(0)) : Buffer.concat(chunks);
      // `end` also comes when the session died before any answer.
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
    `the call ended without an answer (HTTP/2 code ${rstCode})`,
  );
}
