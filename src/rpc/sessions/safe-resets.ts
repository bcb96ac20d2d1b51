// Resets streams and destroys sessions in a later turn. Both make Node.js flush the session, which is unsafe while it handles received
// frames: the process can abort. Any event handler or promise may run at that time.

import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect,
  constants,
  type Http2Session,
  type SecureClientSessionOptions,
} from "node:http2";
import { addAbortSignal } from "node:stream";
import { ResetLimiter } from "../http2/reset-limiter.js";

/**
 * Before 1.72, nghttp2 ends a session after 10,000 header blocks for reset streams, plus 330 a second, and a response has up to two.
 * Calls that time out cause them, because the server responds at the same deadline. Beyond this rate, a reset waits for that response.
 */
const PROMPT_RESETS = { streamResetBurst: 2_000, streamResetsPerSecond: 100 };
const LATE_RESET_MS = 200;

const promptResets = new WeakMap<Http2Session, ResetLimiter>();
const socketControllers = new WeakMap<ClientHttp2Session, AbortController>();

/** Opens a session whose socket `destroySoon` can destroy. Node.js exposes only a proxy of it, but passes the signal to the real one. */
export function connectSession(authority: string, options: SecureClientSessionOptions): ClientHttp2Session {
  const controller = new AbortController();
  const withSignal = { ...options, signal: controller.signal };
  const session = connect(authority, withSignal);
  socketControllers.set(session, controller);
  return session;
}

/** Also destroys the socket, which would otherwise keep the process alive until a frozen peer has read everything and closed its end. */
export function destroySoon(session: ClientHttp2Session, reason: Error): void {
  setImmediate(() => {
    if (!session.destroyed) session.destroy(reason);
    socketControllers.get(session)?.abort(reason);
  });
}

export function cancelSoon(stream: ClientHttp2Stream): void {
  setImmediate(() => stream.close(constants.NGHTTP2_CANCEL));
}

/** Releases the stream of a call that has ended, and drops its unread data. */
export function cancelCall(stream: ClientHttp2Stream): void {
  if (stream.destroyed) return;
  if (mayResetPromptly(stream)) setImmediate(resetNow, stream);
  else setTimeout(resetNow, LATE_RESET_MS, stream).unref();
}

function mayResetPromptly(stream: ClientHttp2Stream): boolean {
  const { session } = stream;
  if (session === undefined || stream.state.remoteClose === 1) return true;
  const limiter = promptResets.get(session) ?? new ResetLimiter(PROMPT_RESETS);
  promptResets.set(session, limiter);
  return limiter.admit();
}

function resetNow(stream: ClientHttp2Stream): void {
  if (stream.closed) stream.destroy();
  else if (stream.writableEnded) stream.close(constants.NGHTTP2_CANCEL);
  // `close` ends a request before it resets it, so the server would take an unfinished one for complete, even an empty one.
  else addAbortSignal(AbortSignal.abort(), stream);
}
