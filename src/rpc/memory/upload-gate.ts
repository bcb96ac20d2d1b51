// Makes clients take turns with large requests while those hold much memory. The server stops reading the connections that wait.
// Otherwise hundreds of half-received requests would evict each other, and hardly any would be served.

/** Smaller requests never wait, and are not counted. */
export const LARGE_REQUEST_BYTES = 64 * 1024;
const MAX_ADMITTED = 4;
const POLL_MS = 10;
/** A slow upload continues after this many polls, but no longer takes one of the places. */
const MAX_COUNTED_POLLS = 100;
/** If no large request is served for this many polls, as with a hanging disk, waiting would only block the other calls of a connection. */
const STUCK_POLLS = 200;

export interface Uploader {
  /** The size of its incomplete requests. */
  readonly uploadBytes: number;
}

export class UploadGate {
  /** The size of all incomplete requests. */
  uploadBytes = 0;
  /** The size of the large requests that handlers hold. */
  #handledBytes = 0;
  /** With HTTP/1.1 pipelining, several requests of a connection can wait. */
  readonly #waiting = new Map<Uploader, Set<() => void>>();
  /** The number of polls since each was admitted. */
  readonly #admitted = new Map<Uploader, number>();
  #pollsWithoutProgress = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(private readonly maxBytes: number) {}

  /** Counts a request that a handler takes, or releases it if `bytes` is negative. */
  handle(bytes: number): void {
    if (Math.abs(bytes) >= LARGE_REQUEST_BYTES) this.#handledBytes += bytes;
  }

  /** Records that a large request was served, rather than cancelled. */
  served(): void {
    this.#pollsWithoutProgress = 0;
  }

  /** Returns true if the connection must stop reading until `resume` is called. */
  delays(uploader: Uploader, resume: () => void): boolean {
    if (uploader.uploadBytes < LARGE_REQUEST_BYTES) {
      if (this.#admitted.size > 0 && this.#admitted.delete(uploader)) this.#admit();
      return false;
    }
    if (this.uploadBytes + this.#handledBytes < this.maxBytes) this.#pollsWithoutProgress = 0;
    else if (!this.#admitted.has(uploader) && !this.#isStuck) return this.#enqueue(uploader, resume);
    return false;
  }

  get #isStuck(): boolean {
    return this.#pollsWithoutProgress >= STUCK_POLLS;
  }

  get #hasPlace(): boolean {
    let taken = 0;
    for (const polls of this.#admitted.values()) if (polls < MAX_COUNTED_POLLS) taken += 1;
    return this.#isStuck || (taken < MAX_ADMITTED && this.#handledBytes < this.maxBytes);
  }

  #enqueue(uploader: Uploader, resume: () => void): boolean {
    this.#timer ??= setInterval(() => this.#poll(), POLL_MS).unref();
    const waits = this.#waiting.size > 0 || !this.#hasPlace;
    if (waits) this.#waiting.set(uploader, (this.#waiting.get(uploader) ?? new Set()).add(resume));
    else this.#admitted.set(uploader, 0);
    return waits;
  }

  #admit(): void {
    for (const uploader of this.#waiting.keys()) {
      if (!this.#hasPlace) return;
      this.#admitted.set(uploader, 0);
      this.#resume(uploader);
    }
  }

  #resume(uploader: Uploader): void {
    const requests = this.#waiting.get(uploader) ?? [];
    this.#waiting.delete(uploader);
    for (const resume of requests) resume();
  }

  #poll(): void {
    if (this.#waiting.size > 0) this.#pollsWithoutProgress += 1;
    for (const [uploader, polls] of this.#admitted) {
      if (uploader.uploadBytes < LARGE_REQUEST_BYTES) this.#admitted.delete(uploader);
      else this.#admitted.set(uploader, polls + 1);
    }
    for (const uploader of this.#waiting.keys()) {
      // Its request was cancelled, or only seemed large because it shared a buffer.
      if (uploader.uploadBytes < LARGE_REQUEST_BYTES) this.#resume(uploader);
    }
    this.#admit();
    if (this.#waiting.size > 0 || this.#admitted.size > 0) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
  }
}
