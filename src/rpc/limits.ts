// The limits and timeouts of connections and calls, with their defaults.

import { memoryShare } from "../util/memory-limit.js";

/** Limits of connections and calls. Sizes are in bytes and times in milliseconds. All other limits are counts. */
export interface RpcLimits {
  /**
   * The deadline for each of the TCP, TLS and HTTP/2 handshakes, after which calls fail. A frozen process accepts TCP but sends no
   * settings. An accepted connection still has five seconds in all to become ready for later calls. Default 1,000.
   */
  readonly connectTimeoutMs: number;
  /** A session that has received nothing for this long sends a PING. Default 1,000. */
  readonly pingIntervalMs: number;
  /**
   * A session that then receives nothing for this long is closed. Sessions for large requests and snapshots allow for the data in
   * flight. A session that has just carried much data adds its round trip, up to five seconds. Default 1,500.
   */
  readonly pingTimeoutMs: number;
  /**
   * After a failed connection attempt, calls fail at once for about this long. The time doubles up to `backoffMaxMs`, with jitter.
   * Default 50.
   */
  readonly backoffMinMs: number;
  /**
   * The longest wait between connection attempts. Default 1,000. Unless it is set, a node with one group also dials its members
   * four times in each election timeout.
   */
  readonly backoffMaxMs: number;
  /**
   * The HTTP/2 flow-control window of a stream. Default 4 MiB. A listener lowers it to 64 KiB for the uploads of a connection whose
   * unread data exceeds three quarters of `sessionWindowBytes`.
   */
  readonly streamWindowBytes: number;
  /** The HTTP/2 flow-control window of a connection. Default 16 MiB. */
  readonly sessionWindowBytes: number;
  /** Maximum open streams on one connection. Many clients use one connection, with a stream for each watch. Default 10,000. */
  readonly maxConcurrentStreams: number;
  /**
   * Maximum memory that callers can make the listeners hold: headers, requests and unread responses. Default: a quarter of the
   * container's memory limit, and at most 768 MiB. See docs/operate/security.md.
   */
  readonly maxCallMemoryBytes: number;
  /** Maximum size of a response message, unless its route has a limit of its own. Default 128 MiB. */
  readonly maxResponseBytes: number;
  /** Maximum connections of each listener. More are refused. Default 10,000. */
  readonly maxConnections: number;
  /** The deadline for a new connection to complete its TLS handshake and send the first bytes of its protocol. Default 10,000. */
  readonly handshakeTimeoutMs: number;
  /** Maximum connections in their handshake. Above it, the oldest is closed. Default 1,000. */
  readonly maxPendingHandshakes: number;
  /** How long an HTTP/1.1 connection may wait for its next request. Load balancers commonly keep theirs for 60 s. Default 75,000. */
  readonly idleConnectionMs: number;
  /**
   * How many calls a client may cancel at once on one HTTP/2 connection, and then `streamResetsPerSecond`. More end the connection.
   * Default 10,000.
   */
  readonly streamResetBurst: number;
  /** How many calls a client may cancel per second, once it has used `streamResetBurst`. Default 1,000. */
  readonly streamResetsPerSecond: number;
  /** Each kind of failure is logged at most once in this time for each peer. Default 10,000. */
  readonly logIntervalMs: number;
  /** How long `close()` waits for calls in flight. Default 1,000. */
  readonly closeGraceMs: number;
}

const MiB = 1024 * 1024;

export const DEFAULT_RPC_LIMITS: RpcLimits = Object.freeze({
  connectTimeoutMs: 1_000,
  pingIntervalMs: 1_000,
  pingTimeoutMs: 1_500,
  backoffMinMs: 50,
  backoffMaxMs: 1_000,
  streamWindowBytes: 4 * MiB,
  sessionWindowBytes: 16 * MiB,
  maxConcurrentStreams: 10_000,
  maxCallMemoryBytes: memoryShare(1 / 4, 768 * MiB),
  maxResponseBytes: 128 * MiB,
  maxConnections: 10_000,
  handshakeTimeoutMs: 10_000,
  maxPendingHandshakes: 1_000,
  idleConnectionMs: 75_000,
  streamResetBurst: 10_000,
  streamResetsPerSecond: 1_000,
  logIntervalMs: 10_000,
  closeGraceMs: 1_000,
});

/** The largest value of a timer or an HTTP/2 setting. Node fires a timer with a longer delay at once. */
export const MAX_31_BITS = 0x7fff_ffff;
