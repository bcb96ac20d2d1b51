// One limit for the memory that callers can make the server hold: headers, request bodies, decoded messages and queued responses.
//
// The budget is divided into three shares, so that unauthenticated callers cannot displace clients, and clients cannot displace peers.
// When a share is exceeded, the connections that hold the most lose their largest calls. Responses for which a handler has reserved
// memory count in `response-pool.ts` instead, where calls wait for their turn.

import type { Logger } from "../../util/logger.js";
import { type ResponseOutput, ResponsePools } from "./response-pool.js";
import { LARGE_REQUEST_BYTES, UploadGate } from "./upload-gate.js";

/** The share that a connection uses. It starts in the first one, and moves up when one of its calls is authorized. */
export type Trust = "unauthenticated" | "client" | "peer";

const FRACTIONS: Readonly<Record<Trust, number>> = { unauthenticated: 1 / 12, client: 3 / 4, peer: 1 / 6 };
/** The part of a share that stays free for new calls when the handlers of all others go on after their calls were closed. */
const LINGERING_FRACTION = 1 / 8;
/** Eviction frees more than it has to, so that its cost is spread over many calls. */
const EVICTION_TARGET = 15 / 16;
/** Large requests take turns when they hold this part of the budget. */
const UPLOADS_FRACTION = 1 / 8;
const LOG_INTERVAL_MS = 10_000;

export interface MemoryBudgetOptions {
  readonly maxBytes: number;
  /** No share is smaller than this, so that the largest message always fits. */
  readonly minShareBytes: number;
  readonly logger: Logger;
}

/** Limits the memory that the calls of several listeners hold together. */
export class MemoryBudget {
  readonly #shares: Readonly<Record<Trust, Share>>;
  readonly #pools: ResponsePools;
  readonly #uploads: UploadGate;

  constructor({ maxBytes, minShareBytes, logger }: MemoryBudgetOptions) {
    this.#pools = new ResponsePools(maxBytes);
    this.#uploads = new UploadGate(maxBytes * UPLOADS_FRACTION);
    const share = (trust: Trust): Share =>
      new Share(trust, Math.max(minShareBytes, maxBytes * FRACTIONS[trust]), logger);
    this.#shares = {
      unauthenticated: share("unauthenticated"),
      client: share("client"),
      peer: share("peer"),
    };
  }

  get usedBytes(): number {
    return Object.values(this.#shares).reduce(
      (sum, share) => sum + share.openBytes + share.lingeringBytes,
      this.#pools.usedBytes,
    );
  }

  /** The number of calls that wait for memory for their responses. */
  get waitingCalls(): number {
    return this.#pools.waitingCount;
  }

  /** The number of calls and connections that each share has evicted. */
  get evictions(): ReadonlyMap<Trust, number> {
    return new Map(Object.values(this.#shares).map(({ trust, evictions }) => [trust, evictions]));
  }

  /** @param destroy closes the connection when its own buffers have to be freed */
  connect(remoteAddress: string, destroy: () => void): ConnectionMemory {
    return new ConnectionMemory(this.#shares, this.#pools, this.#uploads, remoteAddress, destroy);
  }
}

class Share {
  readonly connections = new Set<ConnectionMemory>();
  /** Held by open calls and connections. Eviction frees these bytes. */
  openBytes = 0;
  /** Held by the handlers of closed calls. These bytes are free only when the handlers return. */
  lingeringBytes = 0;
  evictions = 0;
  #isEvicting = false;
  #loggedAtMs = Number.NEGATIVE_INFINITY;

  constructor(
    readonly trust: Trust,
    private readonly maxBytes: number,
    private readonly logger: Logger,
  ) {}

  /** Whether handlers of closed calls hold so much that no further handler may start. */
  get isClogged(): boolean {
    return this.lingeringBytes > this.maxBytes * (1 - 2 * LINGERING_FRACTION);
  }

  enforce(): void {
    const reserved = this.maxBytes * LINGERING_FRACTION;
    const allowed = Math.max(reserved, this.maxBytes - reserved - this.lingeringBytes);
    if (!(this.openBytes > allowed) || this.#isEvicting) return;
    this.#isEvicting = true;
    try {
      this.#evictDownTo(allowed * EVICTION_TARGET);
    } finally {
      this.#isEvicting = false;
    }
  }

  #evictDownTo(targetBytes: number): void {
    const ranked = [...this.connections].sort((a, b) => b.bytes - a.bytes);
    const level = fairLevel(ranked, this.openBytes - targetBytes);
    this.warn(
      ranked[0],
      "calls are cancelled because they hold too much memory: see the limit maxCallMemoryBytes",
    );
    for (const connection of ranked) {
      if (connection.bytes <= level || this.openBytes <= targetBytes) return;
      connection.evictDownTo(level);
    }
  }

  warn(connection: ConnectionMemory | undefined, message: string): void {
    if (performance.now() - this.#loggedAtMs < LOG_INTERVAL_MS) return;
    this.#loggedAtMs = performance.now();
    this.logger.warn(
      { share: this.trust, shareBytes: Math.round(this.maxBytes), from: connection?.remoteAddress },
      message,
    );
  }
}

/** Returns the size to which the largest connections must shrink to free `excessBytes` together. */
function fairLevel(ranked: readonly ConnectionMemory[], excessBytes: number): number {
  let sum = 0;
  for (const [index, { bytes }] of ranked.entries()) {
    sum += bytes;
    const level = (sum - excessBytes) / (index + 1);
    if (level >= (ranked[index + 1]?.bytes ?? 0)) return level;
  }
  return 0;
}

/** The memory of one connection and its calls. */
export class ConnectionMemory {
  /** The buffers of the connection itself. */
  readonly own: MemoryAccount;
  /** The size of its incomplete requests. */
  uploadBytes = 0;
  /** An array in which each account knows its index: a Set would be rehashed all the time. */
  readonly #accounts: MemoryAccount[] = [];
  #share: Share;
  #bytes = 0;

  constructor(
    private readonly shares: Readonly<Record<Trust, Share>>,
    readonly pools: ResponsePools,
    readonly uploads: UploadGate,
    readonly remoteAddress: string,
    destroy: () => void,
  ) {
    this.#share = shares.unauthenticated;
    this.#share.connections.add(this);
    this.own = this.open(0, () => {
      destroy();
      this.close();
    });
  }

  get bytes(): number {
    return this.#bytes;
  }

  get share(): Share {
    return this.#share;
  }

  /**
   * Opens the account of a call.
   * @param baseBytes stay charged until the call is closed and its handler has returned
   * @param cancel ends the call when it is evicted
   */
  open(baseBytes: number, cancel: () => void): MemoryAccount {
    const account = new MemoryAccount(this, baseBytes, cancel);
    account.index = this.#accounts.push(account) - 1;
    this.charge(baseBytes);
    return account;
  }

  /** Returns true if the connection must stop reading until `resume` is called. Raft's messages never wait. */
  delaysUpload(resume: () => void): boolean {
    return this.#share.trust === "client" && this.uploads.delays(this, resume);
  }

  /** Moves the connection to a more trusted share. It never moves back. */
  promote(trust: "client" | "peer"): void {
    const from = this.#share;
    if (from.trust === trust || from.trust === "peer" || !from.connections.delete(this)) return;
    // The peers' share is too small for the running handlers of a client, and eviction cannot free them.
    if (from.trust === "client") for (const account of this.#accounts) account.leavePinsIn(from);
    from.openBytes -= this.#bytes;
    this.#share = this.shares[trust];
    this.#share.connections.add(this);
    this.#share.openBytes += this.#bytes;
  }

  /** Cancels the calls that are still open. */
  close(): void {
    this.#share.connections.delete(this);
    this.own.close();
    for (const account of [...this.#accounts]) account.evict();
  }

  /** Evicts the largest accounts first. */
  evictDownTo(bytes: number): void {
    for (const account of [...this.#accounts].sort((a, b) => b.bytes - a.bytes)) {
      if (this.#bytes <= bytes) return;
      this.#share.evictions += 1;
      account.evict();
    }
  }

  charge(bytes: number): void {
    this.#bytes += bytes;
    this.#share.openBytes += bytes;
  }

  forget(account: MemoryAccount): void {
    const last = this.#accounts.pop();
    if (last !== undefined && last !== account) {
      last.index = account.index;
      this.#accounts[account.index] = last;
    }
    this.charge(-account.bytes);
  }
}

/** The memory of one HTTP request, or of a connection's own buffers. */
export class MemoryAccount implements ResponseOutput {
  /** The position in the list of its connection. */
  index = 0;
  /** How much of its responses the stream has passed to the socket. */
  sentBytes = 0;
  #unsentBytes = 0;
  #uploadBytes = 0;
  /** The size of the stream's reservations. */
  #coveredBytes = 0;
  #whenSent: (() => void)[] | undefined;
  #bufferedBytes = 0;
  #pinnedBytes = 0;
  /** What was pinned before the connection left this share. */
  #left: { readonly share: Share; bytes: number } | undefined;
  #wasEvicted = false;
  /** Set when the account is closed: the share that its pinned bytes remain charged to. */
  #closedIn: Share | undefined;

  constructor(
    readonly connection: ConnectionMemory,
    private readonly baseBytes: number,
    private readonly cancel: () => void,
  ) {}

  get bytes(): number {
    return this.baseBytes + this.#bufferedBytes + this.#pinnedBytes;
  }

  /** Charges bytes that closing the call frees, or releases them if negative. It never evicts: call `enforce` for that. */
  add(bytes: number): void {
    if (this.#closedIn !== undefined) return;
    this.#bufferedBytes += bytes;
    this.connection.charge(bytes);
  }

  /** Sets the size of the incomplete request, and charges it like `add`. */
  holdUpload(bytes: number): void {
    const change = bytes - this.#uploadBytes;
    if (change === 0 || this.#closedIn !== undefined) return;
    this.#uploadBytes = bytes;
    this.connection.uploadBytes += change;
    this.connection.uploads.uploadBytes += change;
    this.add(change);
  }

  get unsentBytes(): number {
    return this.#unsentBytes;
  }

  /** Like `add`, for responses that wait for the client. They are charged as far as no reservation covers them. */
  queue(bytes: number): void {
    const before = this.#uncoveredBytes;
    this.#unsentBytes += bytes;
    this.add(this.#uncoveredBytes - before);
    if (this.#unsentBytes === 0) this.#notifySent();
  }

  cover(bytes: number): void {
    const before = this.#uncoveredBytes;
    this.#coveredBytes += bytes;
    this.add(this.#uncoveredBytes - before);
  }

  /** Calls `listener` as soon as nothing is queued, or the account is closed. */
  whenSent(listener: () => void): void {
    if (this.#unsentBytes === 0 || this.#closedIn !== undefined) listener();
    else if (this.#whenSent === undefined) this.#whenSent = [listener];
    else this.#whenSent.push(listener);
  }

  /** Evicts calls if the share is exceeded, possibly this one. Returns whether this one is still open. */
  enforce(): boolean {
    this.connection.share.enforce();
    return this.#closedIn === undefined;
  }

  /**
   * Reserves bytes for a handler. They stay charged until `unpin`, even if the call is closed: otherwise a client could escape the
   * budget by cancelling its calls. Returns false, and reserves nothing, if the budget does not allow it.
   */
  pin(bytes: number): boolean {
    if (this.connection.share.isClogged) return false;
    this.add(bytes);
    if (!this.enforce()) return false;
    this.#bufferedBytes -= bytes;
    this.#pinnedBytes += bytes;
    this.connection.uploads.handle(bytes);
    return true;
  }

  /** Keeps the pinned bytes charged to a share that the connection leaves, like those of a closed call. */
  leavePinsIn(share: Share): void {
    this.#left = { share, bytes: this.#pinnedBytes };
    share.lingeringBytes += this.#pinnedBytes;
    this.connection.charge(-this.#pinnedBytes);
    this.#pinnedBytes = 0;
  }

  unpin(allBytes: number): void {
    if (allBytes === 0) return;
    this.connection.uploads.handle(-allBytes);
    if (allBytes >= LARGE_REQUEST_BYTES && !this.#wasEvicted) this.connection.uploads.served();
    const bytes = Math.max(0, allBytes - (this.#left?.bytes ?? 0));
    if (this.#left !== undefined) {
      this.#left.bytes -= allBytes - bytes;
      this.#left.share.lingeringBytes -= allBytes - bytes;
    }
    if (bytes === 0) return;
    this.#pinnedBytes -= bytes;
    if (this.#closedIn === undefined) this.connection.charge(-bytes);
    else this.#closedIn.lingeringBytes -= bytes + (this.#pinnedBytes === 0 ? this.baseBytes : 0);
  }

  close(): void {
    if (this.#closedIn !== undefined) return;
    this.holdUpload(0);
    this.#closedIn = this.connection.share;
    this.connection.forget(this);
    if (this.#pinnedBytes > 0) this.#closedIn.lingeringBytes += this.baseBytes + this.#pinnedBytes;
    this.#notifySent();
  }

  evict(): void {
    if (this.#closedIn !== undefined) return;
    this.#wasEvicted = true;
    this.close();
    this.cancel();
  }

  evictStalled(): void {
    if (this.#closedIn !== undefined) return;
    const { connection } = this;
    connection.share.evictions += 1;
    connection.share.warn(connection, "a call is cancelled because its client does not read the response");
    this.evict();
  }

  get #uncoveredBytes(): number {
    return Math.max(0, this.#unsentBytes - this.#coveredBytes);
  }

  #notifySent(): void {
    const listeners = this.#whenSent;
    if (listeners === undefined) return;
    this.#whenSent = undefined;
    for (const listener of listeners) listener();
  }
}

/** The objects that the server creates for an HTTP request. */
const REQUEST_BYTES = 4 * 1024;
/** The strings and the dictionary entry of a header, beside its characters. */
const HEADER_BYTES = 64;

let last: { readonly headers: HeaderValues; readonly bytes: number } = { headers: {}, bytes: 0 };

/** Estimates the memory of a request with these headers, without its body. */
export function requestBytes(headers: HeaderValues): number {
  // HTTP/2 passes the same object for repeated header blocks.
  if (last.headers !== headers) last = { headers, bytes: REQUEST_BYTES + headerBytes(headers) };
  return last.bytes;
}

type HeaderValues = Readonly<Record<string, string | readonly string[] | undefined>>;

export function headerBytes(headers: HeaderValues): number {
  let bytes = 0;
  for (const name in headers) {
    const value = headers[name] ?? "";
    if (typeof value === "string") bytes += HEADER_BYTES + name.length + value.length;
    else for (const each of value) bytes += HEADER_BYTES + each.length;
  }
  return bytes;
}
