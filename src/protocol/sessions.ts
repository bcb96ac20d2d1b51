// Client sessions, which make a write take effect once however often it is sent (Raft thesis §6.3). Typed machines and the built-in
// store both use them. They are replicated state: every node must forget the same sessions, so age is counted in log entries.

export const REUSED_ID =
  "this client_id and sequence were already used for a different request: choose 16 random bytes as the client_id at each start";

/** Estimates of the memory that a session and a result occupy in addition to their contents. */
const BYTES_PER_SESSION = 512;
const BYTES_PER_RESULT = 96;

/** Identifies a write across all its attempts. */
export interface WriteId {
  /** The client's random ID, with one character for each byte. */
  readonly session: string;
  /** The client numbers its writes from 1. */
  readonly sequence: bigint;
  /** The client no longer needs the results of writes below this number. */
  readonly finishedBelow: bigint;
  /** A revision that the state had reached before the first attempt. Typed machines use log indexes as revisions. */
  readonly knownRevision: bigint;
}

export interface Session<Result> {
  readonly results: Map<bigint, Result>;
  /** `Sessions.forgottenRevision` at the time when the session began. */
  readonly forgottenRevision: bigint;
  finishedBelow: bigint;
  lastIndex: bigint;
  lastRevision: bigint;
}

interface SizedSession<Result> extends Session<Result> {
  bytes: number;
}

export interface SessionLimits {
  readonly maxSessions: number;
  /** The limit for all sessions together. The session that was used last is never evicted. */
  readonly maxBytes: number;
  /** A session is forgotten when it has not been used for this many log entries. */
  readonly maxIdleEntries: number;
  /** Multiples of this distance do not count as idle entries, because version 0.15.0 has skipped them. Default: all count. */
  readonly skippedIndexes?: bigint;
  /** The limits for one session. Beyond them, it forgets its oldest results. */
  readonly maxResults: number;
  readonly maxBytesPerSession: number;
}

/** A `new` write is to be applied, and a `known` one has been. For an `expired` one, that can no longer be determined. */
export type SessionVerdict<Result> =
  | { readonly kind: "new" }
  | { readonly kind: "known"; readonly result: Result }
  | { readonly kind: "expired" };

const NEW = { kind: "new" } as const;
const EXPIRED = { kind: "expired" } as const;

export class Sessions<Result extends { readonly length: number }> {
  /** The least recently used session comes first. */
  #sessions = new Map<string, SizedSession<Result>>();
  /** The last key in `#sessions`, if it was used since `load`. */
  #newest: string | undefined;
  /** No session is old enough to be forgotten before this log index. */
  #nextExpiry = 0n;
  #bytes = 0;
  #forgottenRevision = 0n;

  /** @param onChange is called with the name of each session that is created, changed or forgotten */
  constructor(
    private readonly limits: SessionLimits,
    private readonly onChange: (name: string) => void,
  ) {}

  get count(): number {
    return this.#sessions.size;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /** The highest revision at which a forgotten session was used. */
  get forgottenRevision(): bigint {
    return this.#forgottenRevision;
  }

  get(name: string): Session<Result> | undefined {
    return this.#sessions.get(name);
  }

  entries(): Iterable<readonly [name: string, session: Session<Result>]> {
    return this.#sessions;
  }

  /** Replaces all sessions with stored ones. */
  load(stored: readonly (readonly [string, Session<Result>])[], forgottenRevision: bigint): void {
    this.#sessions = new Map();
    this.#bytes = 0;
    for (const [name, session] of stored.toSorted(([, a], [, b]) => (a.lastIndex < b.lastIndex ? -1 : 1))) {
      let bytes = BYTES_PER_SESSION;
      for (const result of session.results.values()) bytes += BYTES_PER_RESULT + result.length;
      this.#sessions.set(name, { ...session, bytes });
      this.#bytes += bytes;
    }
    this.#newest = undefined;
    this.#nextExpiry = 0n;
    this.#forgottenRevision = forgottenRevision;
  }

  admit(id: WriteId): SessionVerdict<Result> {
    const session = this.#sessions.get(id.session);
    // A write that began after `forgottenRevision` cannot have been recorded in a forgotten session.
    if (session === undefined) return id.knownRevision < this.#forgottenRevision ? EXPIRED : NEW;
    const result = session.results.get(id.sequence);
    if (result !== undefined) return { kind: "known", result };
    // The same client may have had an earlier session, which was forgotten before this one began.
    return id.sequence < session.finishedBelow || id.knownRevision < session.forgottenRevision
      ? EXPIRED
      : NEW;
  }

  /**
   * Records the result of a `new` write.
   * @param forgottenRevision is stored in the session if this write begins it
   */
  record(
    id: WriteId,
    index: bigint,
    revision: bigint,
    result: Result,
    forgottenRevision: bigint = this.#forgottenRevision,
  ): void {
    const { maxSessions, maxBytes, maxResults, maxBytesPerSession } = this.limits;
    const name = id.session;
    const known = this.#sessions.get(name);
    const session = known ?? newSession<Result>(forgottenRevision);
    this.#bytes -= known?.bytes ?? 0;
    session.lastIndex = index;
    session.lastRevision = revision;
    finish(session, id.finishedBelow);
    session.results.set(id.sequence, result);
    session.bytes += BYTES_PER_RESULT + result.length;
    while (session.results.size > maxResults || session.bytes > maxBytesPerSession) {
      finish(session, lowestSequence(session) + 1n);
    }
    if (known === undefined || name !== this.#newest) {
      this.#sessions.delete(name);
      this.#sessions.set(name, session);
      this.#newest = name;
    }
    this.#bytes += session.bytes;
    this.onChange(name);
    while (this.#sessions.size > 1 && (this.#sessions.size > maxSessions || this.#bytes > maxBytes)) {
      this.#forgetOldest();
    }
  }

  /** Forgets the sessions that have been idle for too long at this log index. Call it before every command. */
  expire(index: bigint): void {
    if (index < this.#nextExpiry) return;
    const { maxIdleEntries, skippedIndexes } = this.limits;
    for (const { lastIndex } of this.#sessions.values()) {
      const idle = skippedIndexes === undefined ? index - lastIndex : (index - lastIndex) % skippedIndexes;
      this.#nextExpiry = index - idle + BigInt(maxIdleEntries) + 1n;
      if (index < this.#nextExpiry) return;
      this.#forgetOldest();
    }
  }

  #forgetOldest(): void {
    for (const [name, session] of this.#sessions) {
      this.#sessions.delete(name);
      this.onChange(name);
      this.#bytes -= session.bytes;
      if (session.lastRevision > this.#forgottenRevision) this.#forgottenRevision = session.lastRevision;
      return;
    }
  }
}

function newSession<Result>(forgottenRevision: bigint): SizedSession<Result> {
  return {
    results: new Map(),
    forgottenRevision,
    finishedBelow: 0n,
    lastIndex: 0n,
    lastRevision: 0n,
    bytes: BYTES_PER_SESSION,
  };
}

function finish(session: SizedSession<{ readonly length: number }>, below: bigint): void {
  const { finishedBelow, results } = session;
  if (below <= finishedBelow) return;
  session.finishedBelow = below;
  // Usually one more write has finished while a thousand are in flight, so counting up is cheaper than scanning.
  const isNear = below - finishedBelow <= BigInt(results.size);
  for (const sequence of isNear ? between(finishedBelow, below) : results.keys()) {
    const result = sequence < below ? results.get(sequence) : undefined;
    if (result === undefined) continue;
    session.bytes -= BYTES_PER_RESULT + result.length;
    results.delete(sequence);
  }
}

function* between(from: bigint, to: bigint): Generator<bigint> {
  for (let sequence = from; sequence < to; sequence += 1n) yield sequence;
}

/** The session is over its limits, so it has a result. */
function lowestSequence({ results, finishedBelow }: Session<unknown>): bigint {
  if (results.has(finishedBelow)) return finishedBelow;
  let lowest: bigint | undefined;
  for (const sequence of results.keys()) if (lowest === undefined || sequence < lowest) lowest = sequence;
  return lowest ?? 0n;
}
