// As many sessions with one peer as its open streams need: a peer limits how many there may be on a session, and HTTP/2 has
// the next one wait, without a word, until another ends.

import type { ClientHttp2Stream, OutgoingHttpHeaders } from "node:http2";
import { TransportError } from "../transport-errors.js";
import type { Http2Session } from "./http2-session.js";

/** The rest is for calls beside those of the pool. */
const SHARE_OF_STREAMS = 0.9;
const MAX_SESSIONS = 16;

interface Pooled {
  readonly session: Http2Session;
  /** Open, or about to be if there is room. */
  streams: number;
}

/** Fits `sessionManager` of connect-node's transports, as a session does. */
export class SessionPool {
  readonly #pooled: Pooled[];

  constructor(
    private readonly first: Http2Session,
    private readonly create: () => Http2Session,
  ) {
    this.#pooled = [{ session: first, streams: 0 }];
  }

  /** @throws TransportError as a session does, and `refused` when there is no room on any */
  async request(
    method: string,
    path: string,
    headers: OutgoingHttpHeaders,
    options?: object,
  ): Promise<ClientHttp2Stream> {
    for (let at = 0; at < MAX_SESSIONS; at += 1) {
      const pooled = this.#pooled[at] ?? { session: this.create(), streams: 0 };
      this.#pooled[at] = pooled;
      const stream = await requestIfRoom(pooled, () =>
        pooled.session.request(method, path, headers, options),
      );
      if (stream !== undefined) return stream;
    }
    const message = `${MAX_SESSIONS} connections to ${this.first.authority} are full of open streams: end some`;
    throw new TransportError("refused", message);
  }

  notifyResponseByteRead(stream: ClientHttp2Stream): void {
    for (const { session } of this.#pooled) session.notifyResponseByteRead(stream);
  }

  async close(): Promise<void> {
    await Promise.all(this.#pooled.map(({ session }) => session.close()));
  }
}

async function requestIfRoom(
  pooled: Pooled,
  request: () => Promise<ClientHttp2Stream>,
): Promise<ClientHttp2Stream | undefined> {
  pooled.streams += 1;
  let stream: ClientHttp2Stream | undefined;
  try {
    const room = (await pooled.session.maxStreams()) * SHARE_OF_STREAMS;
    if (pooled.streams <= room) stream = await request();
  } finally {
    if (stream === undefined) pooled.streams -= 1;
  }
  stream?.once("close", () => {
    pooled.streams -= 1;
  });
  return stream;
}
