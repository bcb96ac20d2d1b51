// Resets streams and destroys sessions in a later turn. Both make Node.js flush the session, which is unsafe while it handles received
// frames: Node.js 20 can loop until memory runs out, and later versions can abort. Any event handler or promise may run at that time.

import { type ClientHttp2Session, type ClientHttp2Stream, constants } from "node:http2";
import { addAbortSignal } from "node:stream";

export function destroySoon(session: ClientHttp2Session, reason: Error): void {
  setImmediate(() => {
    if (!session.destroyed) session.destroy(reason);
  });
}

export function cancelSoon(stream: ClientHttp2Stream): void {
  setImmediate(() => stream.close(constants.NGHTTP2_CANCEL));
}

/**
 * Returns a view of the stream for connect-node, which calls `close` as soon as its call is aborted. The stream itself is not changed,
 * because Node.js calls its `close` too, and relies on the immediate effect.
 */
export function withSafeClose(stream: ClientHttp2Stream): ClientHttp2Stream {
  let isClosing = false;
  const close = (code: number): void => {
    isClosing = true;
    setImmediate(() => {
      // `close` ends a request before it resets it, so the server would take an unfinished one for complete, even an empty one.
      if (stream.writableEnded) stream.close(code);
      else addAbortSignal(AbortSignal.abort(), stream);
    });
  };
  return new Proxy(stream, {
    get(_, name): unknown {
      if (name === "close") return close;
      if (isClosing && (name === "write" || name === "end")) return (): void => {};
      const value: unknown = Reflect.get(stream, name);
      return typeof value === "function" ? value.bind(stream) : value;
    },
  });
}
