// An HTTP request and its response as the call pipeline sees them, in either version of HTTP.

import type { CallEnding } from "../util/call-ending.js";
import type { Connection } from "./connection.js";
import type { HeaderFields } from "./http2/header-encoder.js";
import type { RequestHeaders } from "./http2/request-headers.js";
import type { StreamReceiver } from "./http2/server-stream.js";
import type { MemoryAccount } from "./memory/memory-budget.js";

/** Response headers with their status, or trailers. Reuse an instance where possible: HTTP/2 encodes it only once. */
export class HeaderList {
  /** A cache for the HTTP/2 adapter. */
  encoded: Buffer | undefined;

  constructor(
    readonly fields: HeaderFields,
    readonly status = 200,
  ) {}
}

export interface HttpStream {
  readonly httpVersion: 1 | 2;
  /** Includes `:method`, `:scheme`, `:authority` and `:path` in both versions. */
  readonly headers: RequestHeaders;
  readonly connection: Connection;
  readonly memory: MemoryAccount;
  /** Ends when the response is complete or the client has left. */
  readonly ending: CallEnding;
  /** Must be called in the turn in which the request arrived. */
  receive(receiver: StreamReceiver): void;
  pause(): void;
  resume(): void;
  /** Adds headers to the response, whether it comes from a call, a page or an eviction. */
  addHeaders(fields: HeaderFields): void;
  /** @param isAll the response has no body and no trailers @throws TypeError for a header that HTTP cannot carry */
  respond(headers: HeaderList, isAll?: boolean): void;
  /** Returns false if the caller should wait for `drain`. The data must not be modified afterwards. */
  write(data: Uint8Array): boolean;
  end(data?: Uint8Array, trailers?: HeaderList): void;
  /** Aborts the response, so that the client cannot mistake it for a complete one. */
  abort(): void;
}
