// Opens as many sessions to one peer as its streams need. A peer limits the streams of a session, and HTTP/2 silently queues any
// further stream until another one ends.

import type { ClientHttp2Stream, OutgoingHttpHeaders } from "node:http2";
import { TransportError } from "../transport-errors.js";
import type { Http2Session } from "./http2-session.js";

/** The remaining streams are left for calls that do not use the pool. */
const SHARE_OF_STREAMS = 0.9;
const MAX_SESSIONS = 16;

interface Pooled {
  readonly session: Http2Session;
  /** The streams that are open or being opened. */
  streams: number;
}

export class SessionPool {
  readonly #pooled: Pooled[];

  constructor(
    private readonly first: Http2Session,
    private readonly create: () => Http2Session,
  ) {
    this.#pooled = [{ session: first, streams: 0 }];
  }

  /** @throws TransportError as a session does, and `refused` if all sessions are full */
  async request(method: string, path: string, headers: OutgoingHttpHeaders): Promise<ClientHttp2Stream> {
    for (let at = 0; at < MAX_SESSIONS; at += 1) {
      const pooled = this.#pooled[at] ?? { session: this.create(), streams: 0 };
      this.#pooled[at] = pooled;
      const stream = await requestIfCapacity(pooled, () => pooled.session.request(method, path, headers));
      if (stream !== undefined) return stream;
    }
    const message = `${MAX_SESSIONS} connections to ${this.first.authority} are full of open streams: close some streams`;
    throw new TransportError("refused", message);
  }

  notifyResponseByteRead(stream: ClientHttp2Stream): void {
    for (const { session } of this.#pooled) session.notifyResponseByteRead(stream);
  }

  async drain(): Promise<void> {
    await Promise.all(this.#pooled.map(({ session }) => session.drain()));
  }

  async close(): Promise<void> {
    await Promise.all(this.#pooled.map(({ session }) => session.close()));
  }
}

async function requestIfCapacity(
  pooled: Pooled,
  request: () => Promise<ClientHttp2Stream>,
): Promise<ClientHttp2Stream | undefined> {
  pooled.streams += 1;
  let stream: ClientHttp2Stream | undefined;
  try {
    const capacity = (await pooled.session.maxStreams()) * SHARE_OF_STREAMS;
    if (pooled.streams <= capacity) stream = await request();
  } finally {
    if (stream === undefined) pooled.streams -= 1;
  }
  stream?.once("close", () => {
    pooled.streams -= 1;
  });
  return stream;
}
