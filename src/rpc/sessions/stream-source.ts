// Where outgoing calls get their streams, and how they fail without a response.

import type { ClientHttp2Stream, OutgoingHttpHeaders } from "node:http2";
import { classifyReset, TransportError } from "../transport-errors.js";

/** The part of a session that calls use. */
export interface StreamSource {
  request(method: string, path: string, headers: OutgoingHttpHeaders): Promise<ClientHttp2Stream>;
  notifyResponseByteRead(stream: ClientHttp2Stream): void;
  /** Whether the stream's session is still the one for new calls. */
  isCurrent(stream: ClientHttp2Stream): boolean;
  /** Identifies the session that new calls use, if there is one. It changes with every reconnect. */
  readonly connection: object | undefined;
  /** @internal The bytes of the connection's pending write. Default 0. */
  readonly unsentBytes?: number;
}

export function noResponse({ rstCode }: ClientHttp2Stream): TransportError {
  return new TransportError(
    classifyReset(rstCode),
    `the call ended without a response (HTTP/2 code ${rstCode})`,
  );
}
