// Node reads nothing from a session while a write to it is pending, which can last for seconds on a thin link. Responses then wait
// in the socket, and only the progress of that write shows that the peer is there.

import type { ClientHttp2Session } from "node:http2";

/** Returns the bytes that the kernel has not accepted yet. No public API has them, so it returns 0 if the handle differs. */
export function unsentBytesOf(session: ClientHttp2Session | undefined): number {
  const { _handle: handle } = Object(session?.socket);
  // With TLS, the parent is the TCP handle.
  return Number((handle?._parent ?? handle)?.writeQueueSize ?? 0);
}

/** Compares two readings of the unsent bytes. Their number can also grow, because the next write begins when one has ended. */
export function hasWriteAdvanced(before: number, after: number): boolean {
  return before > 0 && after !== before;
}
