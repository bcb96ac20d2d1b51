// Writes a node's log to a file or pipe. Lines that cannot be written are dropped, because a full disk or a stalled reader must
// not stop the node.

import { write, writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { hasCode } from "../../util/thrown.js";

/** Writes bytes, and resolves with the number that were written. */
export type WriteBytes = (bytes: Buffer) => Promise<number>;

/** The maximum number of characters to buffer while a write is in flight. */
const MAX_WAITING = 1024 * 1024;
/** The delay before a write to a full pipe is retried. */
const RETRY_MS = 100;
const LINE_FEED = 10;
const STDOUT = 1;

export class LogOutput {
  readonly #write: WriteBytes;
  readonly #onResume: (dropped: number) => void;
  #waiting = "";
  #isWriting = false;
  /** The rest of a partially written line. */
  #cutOff = Buffer.alloc(0);
  #dropped = 0;

  /** @param onResume called with the number of dropped lines once writes succeed again */
  constructor(write: WriteBytes, onResume: (dropped: number) => void) {
    this.#write = write;
    this.#onResume = onResume;
  }

  /** The buffered text that is not being written yet. */
  get waiting(): string {
    return this.#waiting;
  }

  /** @param line must end with a line feed */
  write(line: string): void {
    if (this.#waiting.length > MAX_WAITING) this.#dropped += 1;
    else this.#waiting += line;
    if (!this.#isWriting) void this.#writeWaiting();
  }

  async #writeWaiting(): Promise<void> {
    this.#isWriting = true;
    while (this.#waiting !== "") {
      const bytes = Buffer.concat([this.#cutOff, Buffer.from(this.#waiting)]);
      this.#waiting = "";
      const written = await this.#writeAll(bytes);
      const isWithinLine = written === 0 ? this.#cutOff.length > 0 : bytes[written - 1] !== LINE_FEED;
      const nextLine = isWithinLine ? bytes.indexOf(LINE_FEED, written) + 1 : written;
      this.#cutOff = bytes.subarray(written, nextLine);
      this.#dropped += bytes.subarray(nextLine).filter((byte) => byte === LINE_FEED).length;
      if (written === bytes.length && this.#dropped > 0) {
        const dropped = this.#dropped;
        this.#dropped = 0;
        this.#onResume(dropped);
      }
    }
    this.#isWriting = false;
  }

  /** Writes as much as possible, and returns the number of bytes written. */
  async #writeAll(bytes: Buffer): Promise<number> {
    let written = 0;
    while (written < bytes.length) {
      try {
        written += await this.#write(bytes.subarray(written));
      } catch (error) {
        if (!isBusy(error)) break;
        await sleep(RETRY_MS);
      }
    }
    return written;
  }
}

/** Returns a LogOutput that writes to this process's stdout. */
export function logToStandardOutput(onResume: (dropped: number) => void): LogOutput {
  const writeSome = promisify(write);
  const output = new LogOutput(async (bytes) => (await writeSome(STDOUT, bytes)).bytesWritten, onResume);
  process.once("exit", () => {
    try {
      writeSync(STDOUT, output.waiting);
    } catch {
      // Drop the lines that cannot be written.
    }
  });
  return output;
}

/** Returns true if the pipe is full because its reader is slow. */
function isBusy(error: unknown): boolean {
  return hasCode(error, "EAGAIN");
}
