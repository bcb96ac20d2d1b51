// Ends streams and sessions without triggering a bug of Node.js 20: it loops until memory runs out if it flushes a session in the turn
// in which the peer has reset an unfinished request. It flushes when a session is destroyed, and before any reset but CANCEL.

import { type ClientHttp2Session, type ClientHttp2Stream, constants } from "node:http2";
import { addAbortSignal } from "node:stream";

export function destroySoon(session: ClientHttp2Session, reason: Error): void {
  setImmediate(() => {
    if (!session.destroyed) session.destroy(reason);
  });
}

/** Makes `close` safe for connect-node, which resets with INTERNAL_ERROR if a call is aborted with another call's error. */
export function withSafeClose(stream: ClientHttp2Stream): ClientHttp2Stream {
  const close = stream.close.bind(stream);
  stream.close = (code, callback): void => {
    if (code === constants.NGHTTP2_CANCEL) close(code, callback);
    else setImmediate(close, code, callback);
  };
  return stream;
}

/** Resets a stream with CANCEL. Unlike `close`, it does not end the request first. */
export function cancelUnfinished(stream: ClientHttp2Stream): void {
  stream.on("error", () => {});
  addAbortSignal(AbortSignal.abort(), stream);
}
