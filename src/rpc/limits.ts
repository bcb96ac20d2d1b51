// Every bound and every wait of the transport, with its default.

import { defined } from "../core/defined.js";

/** Sizes in bytes, times in milliseconds, the rest counts. */
export interface TransportLimits {
  /** The largest single encoded Message that is sent or taken. */
  readonly maxMessageBytes: number;
  /** An envelope is closed when it reaches this; a single larger message travels alone. */
  readonly maxEnvelopeBytes: number;
  readonly maxEnvelopeMessages: number;
  /** Of each queue to a peer: appends, and everything else. */
  readonly maxEnvelopesInFlight: number;
  /** How long messages wait for the answer to an earlier envelope before they leave without it. */
  readonly envelopeSpacingMs: number;
  /**
   * What may wait for one peer, appends and forwarded proposals; more is dropped and reported unreachable. Of one group: where
   * several send, each may take as much as it leaves free of twice that.
   */
  readonly maxQueuedAppendBytes: number;
  /** What may wait for one peer beside appends: heartbeats, votes, answers. The oldest are dropped. Shared as `maxQueuedAppendBytes` is. */
  readonly maxQueuedControlMessages: number;
  /** Heartbeats among them, of each group: a newer one says all that an older one says. */
  readonly maxQueuedHeartbeats: number;
  /** How long one envelope may take, answer included. */
  readonly envelopeDeadlineMs: number;
  /** TCP, TLS and HTTP/2 settings together. A frozen process accepts TCP but sends no settings. */
  readonly connectTimeoutMs: number;
  /** A session on which nothing was received for this long is asked for a sign of life. */
  readonly pingIntervalMs: number;
  readonly pingTimeoutMs: number;
  /** After a failed connect: fail at once for about this long, doubling up to the maximum, with jitter. */
  readonly backoffMinMs: number;
  readonly backoffMaxMs: number;
  /** HTTP/2 flow control: per stream, and per session. */
  readonly streamWindowBytes: number;
  readonly sessionWindowBytes: number;
  /** On one connection. Clients of other makes keep to one, with a stream for each watch; more than `streamResetBurst` cannot be ended at once. */
  readonly maxConcurrentStreams: number;
  /** Maximum memory that callers can make the listeners hold: headers, requests and unread responses. See docs/security.md. */
  readonly maxCallMemoryBytes: number;
  /** Maximum size of a response message, unless its route has a limit of its own. */
  readonly maxResponseBytes: number;
  /** Of each listener; more are refused. */
  readonly maxConnections: number;
  /** How long a connection may take until it has shown that it speaks the listener's protocol, TLS handshake included. */
  readonly handshakeTimeoutMs: number;
  /** Connections that have not shown it yet; above it the oldest is closed. */
  readonly maxPendingHandshakes: number;
  /** How long an HTTP/1.1 connection may wait for its next request. Load balancers commonly keep theirs for 60 s. */
  readonly idleConnectionMs: number;
  /** Calls that the client of one HTTP/2 connection may cancel at once, and per second from then on; more end the connection. */
  readonly streamResetBurst: number;
  readonly streamResetsPerSecond: number;
  /** `maxMessageBytes` counts where that is less. */
  readonly snapshotChunkBytes: number;
  readonly maxSnapshotBytes: number;
  /** At once, of all groups together; as many again that have at most 1 MiB. */
  readonly maxSnapshotSends: number;
  /** The same. */
  readonly maxSnapshotReceives: number;
  /** A snapshot stream that moves nothing for this long is given up; what arrived is kept for a resume. */
  readonly snapshotStallMs: number;
  /** RateLimiter of all snapshots that are being sent together. Infinity: as fast as the receiver takes it. */
  readonly maxSnapshotBytesPerSecond: number;
  /** Addresses remembered for nodes that the membership does not name (yet). */
  readonly maxLearnedAddresses: number;
  /** Per peer, the same kind of failure is logged at most this often. */
  readonly logIntervalMs: number;
  /** `close()` waits this long for what is under way. */
  readonly closeGraceMs: number;
  /** @deprecated Use `maxCallMemoryBytes`, which defaults to the sum of this (128 MiB) and `maxResponseBufferBytes` if either is set. */
  readonly maxRequestBufferBytes?: number;
  /** @deprecated Use `maxCallMemoryBytes`, which defaults to the sum of this (512 MiB) and `maxRequestBufferBytes` if either is set. */
  readonly maxResponseBufferBytes?: number;
  /** @deprecated the old name of `maxRequestBufferBytes` */
  readonly maxArrivingBytes?: number;
  /** @deprecated the old name of `maxResponseBufferBytes` */
  readonly maxUnreadBytes?: number;
  /** @deprecated the old name of `handshakeTimeoutMs` */
  readonly newcomerMs?: number;
  /** @deprecated the old name of `maxPendingHandshakes` */
  readonly maxNewcomers?: number;
}

const NEW_NAMES = {
  maxArrivingBytes: "maxRequestBufferBytes",
  maxUnreadBytes: "maxResponseBufferBytes",
  newcomerMs: "handshakeTimeoutMs",
  maxNewcomers: "maxPendingHandshakes",
} as const;

const KiB = 1024;
const MiB = 1024 * KiB;

export const DEFAULT_TRANSPORT_LIMITS: TransportLimits = Object.freeze({
  maxMessageBytes: 16 * MiB,
  maxEnvelopeBytes: 256 * KiB,
  maxEnvelopeMessages: 1024,
  maxEnvelopesInFlight: 32,
  envelopeSpacingMs: 2,
  maxQueuedAppendBytes: 32 * MiB,
  maxQueuedControlMessages: 4096,
  maxQueuedHeartbeats: 4,
  envelopeDeadlineMs: 5_000,
  connectTimeoutMs: 1_000,
  pingIntervalMs: 1_000,
  pingTimeoutMs: 1_500,
  backoffMinMs: 50,
  backoffMaxMs: 1_000,
  streamWindowBytes: 4 * MiB,
  sessionWindowBytes: 16 * MiB,
  maxConcurrentStreams: 10_000,
  maxCallMemoryBytes: 768 * MiB,
  maxResponseBytes: 128 * MiB,
  maxConnections: 10_000,
  handshakeTimeoutMs: 10_000,
  maxPendingHandshakes: 1_000,
  idleConnectionMs: 75_000,
  streamResetBurst: 10_000,
  streamResetsPerSecond: 1_000,
  snapshotChunkBytes: 256 * KiB,
  maxSnapshotBytes: 1024 * 1024 * MiB,
  maxSnapshotSends: 2,
  maxSnapshotReceives: 2,
  snapshotStallMs: 15_000,
  maxSnapshotBytesPerSecond: Number.POSITIVE_INFINITY,
  maxLearnedAddresses: 64,
  logIntervalMs: 10_000,
  closeGraceMs: 1_000,
});

/** Timers and HTTP/2 hold numbers of 31 bits. Node fires a timer with a longer delay at once. */
export const MAX_31_BITS = 0x7fff_ffff;
const OF_HTTP2: ReadonlySet<string> = new Set([
  "streamWindowBytes",
  "sessionWindowBytes",
  "maxConcurrentStreams",
  "streamResetsPerSecond",
]);

/**
 * The defaults with some of them replaced. Waits, and limits of HTTP/2, that are too long for their 31 bits become as long as they can.
 * @throws RangeError naming the limit that is no positive number, or two that contradict each other.
 */
export function transportLimits(changes: Partial<TransportLimits> = {}): TransportLimits {
  const given = defined(changes);
  const byOldNames = Object.entries(given).flatMap(([name, value]) =>
    isOldName(name) ? [[NEW_NAMES[name], value] as const] : [],
  );
  const renamed: Partial<TransportLimits> = { ...Object.fromEntries(byOldNames), ...given };
  const limits = { ...DEFAULT_TRANSPORT_LIMITS, ...renamed };
  for (const [name, value] of Object.entries(limits)) {
    if (typeof value !== "number" || !(value > 0)) {
      throw new RangeError(`transport limit ${name} must be a number above 0, not ${String(value)}`);
    }
  }
  const { maxRequestBufferBytes: requests, maxResponseBufferBytes: responses } = renamed;
  if (renamed.maxCallMemoryBytes === undefined && (requests ?? responses) !== undefined) {
    limits.maxCallMemoryBytes = (requests ?? 128 * MiB) + (responses ?? 512 * MiB);
  }
  if (limits.maxEnvelopeBytes > limits.maxMessageBytes) {
    throw new RangeError(
      `transport limit maxEnvelopeBytes (${limits.maxEnvelopeBytes}) must not exceed maxMessageBytes (${limits.maxMessageBytes}): raise the latter`,
    );
  }
  const cut = Object.entries(limits)
    .filter(([name, value]) => value > MAX_31_BITS && (name.endsWith("Ms") || OF_HTTP2.has(name)))
    .map(([name]) => [name, MAX_31_BITS] as const);
  return { ...limits, ...Object.fromEntries(cut) };
}

function isOldName(name: string): name is keyof typeof NEW_NAMES {
  return Object.hasOwn(NEW_NAMES, name);
}

/** The largest request body that a peer may send: one largest message, or one full envelope, and its framing. */
export function maxRequestBytes(limits: TransportLimits): number {
  return Math.min(limits.maxMessageBytes + limits.maxEnvelopeBytes + 16 * KiB, MAX_31_BITS);
}
