// Holds read transactions for tools that inspect the log while it is written, so that its pages are not reused meanwhile.
//
// A tool connects to the folder's lock and sends a byte. The node pins the pages at the first one, and answers each one for as long as
// the pin holds. Closing the connection, from either side, ends the pin. tools/live-file.ts is the other side.

import type { Socket } from "node:net";
import type { FileUsage } from "../lmdb/file-usage.js";

export const PIN_MESSAGE = "p";
/** Each pin takes one of LMDB's 126 reader slots. */
const MAX_TOOLS = 16;
/** A pin may make the file grow until this much of it is free, or this share of the disk's free space. */
const MAX_FREE_BYTES = 256 * 1024 ** 2;
const MAX_DISK_SHARE = 0.25;

export interface PinnedFile {
  /** Returns a function that ends the pin. */
  pin(): () => void;
  usage(): FileUsage;
  /** Undefined if it is unknown. */
  diskFreeBytes(): number | undefined;
}

interface Pin {
  readonly release: () => void;
  /** The size of the file when the pin was taken. */
  readonly fileBytes: number;
}

export class PagePins {
  /** In the order of their arrival. A tool has no pin until it asks for one. */
  readonly #tools = new Map<Socket, Pin | undefined>();
  #isClosed = false;

  constructor(private readonly file: PinnedFile) {}

  accept(tool: Socket): void {
    this.#tools.set(tool, undefined);
    tool.on("data", () => this.#answer(tool));
    tool.on("close", () => this.#dismiss(tool));
    if (this.#isClosed) this.#dismiss(tool);
    // The oldest is the most likely to hang.
    const [oldest] = this.#tools.keys();
    if (oldest !== undefined && this.#tools.size > MAX_TOOLS) this.#dismiss(oldest);
  }

  /** Ends the pins that cost too much space. The limit is not counted from a pin's start, or a series of pins would have none. */
  batchEnded(): void {
    if (this.#tools.size === 0) return;
    const { fileBytes, freeBytes } = this.file.usage();
    const diskBytes = this.file.diskFreeBytes() ?? Number.POSITIVE_INFINITY;
    if (freeBytes <= Math.min(MAX_FREE_BYTES, diskBytes * MAX_DISK_SHARE)) return;
    for (const [tool, pin] of this.#tools) {
      if (pin !== undefined && fileBytes > pin.fileBytes) this.#dismiss(tool);
    }
  }

  /** Must be called before another file is written, because a tool may have opened that one. */
  dismissAll(): void {
    for (const tool of this.#tools.keys()) this.#dismiss(tool);
  }

  close(): void {
    this.#isClosed = true;
    this.dismissAll();
  }

  #answer(tool: Socket): void {
    if (!this.#tools.has(tool)) return;
    try {
      if (this.#tools.get(tool) === undefined)
        this.#tools.set(tool, { fileBytes: this.file.usage().fileBytes, release: this.file.pin() });
      // The answers to a tool that does not read them would pile up.
      if (!tool.write(PIN_MESSAGE)) this.#dismiss(tool);
    } catch {
      // lmdb may refuse to read after a failed write, which the writer reports.
      this.#dismiss(tool);
    }
  }

  #dismiss(tool: Socket): void {
    const pin = this.#tools.get(tool);
    this.#tools.delete(tool);
    tool.destroy();
    pin?.release();
  }
}
