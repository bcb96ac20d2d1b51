// Options for a listener on the loopback, and the client side of a connection to it.

import { onTestFinished } from "vitest";
import { transportLimits } from "../../../src/raft/transport/limits.js";
import { ExchangeClient } from "../../../src/rpc/exchange/exchange-client.js";
import type { CallStreamOptions } from "../../../src/rpc/exchange/unary-fallback.js";
import { Http2Session } from "../../../src/rpc/sessions/http2-session.js";
import { RecordingLogger, systemClock } from "../../raft/transport/support/doubles.js";

/** Returns the options of a listener on a free port. */
export function onLoopback() {
  return { host: "127.0.0.1", port: 0, logger: new RecordingLogger(), shutdownGraceMs: 50 };
}

/** Creates a session that is closed when the test ends. */
export function sessionTo(authority: string): Http2Session {
  const limits = transportLimits({ closeGraceMs: 50 });
  const session = new Http2Session({ authority, clock: systemClock, random: () => 0, limits });
  onTestFinished(() => session.close());
  return session;
}

/** Creates an exchange that is closed when the test ends. */
export function exchangeOn(source: Http2Session, options: Partial<CallStreamOptions> = {}): ExchangeClient {
  const exchange = new ExchangeClient({ source, clock: systemClock, maxResponseBytes: 1_000, ...options });
  onTestFinished(() => exchange.close());
  return exchange;
}
