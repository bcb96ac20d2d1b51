// The LMDB environment of a state machine: its commits, the pins of its snapshots, and closing it safely.

import { type Key, open, type RootDatabase } from "lmdb";
import { type BatchWriter, commitBatch } from "./commit-batch.js";
import { environmentOptions } from "./environment-options.js";

export const PAGE_BYTES = 4096;

/** Keeps LMDB from overwriting the pages that were in use when it was taken, so that they can be read from the file. */
export interface Pin {
  /** Call it before each read. @throws Error if the pin was released */
  check(): void;
  release(): void;
}

export class StateEnvironment<V, K extends Key> {
  readonly root: RootDatabase<V, K>;
  readonly #pins = new Set<Pin>();
  #onUnpinned: () => void = () => {};
  #hasFailed = false;

  constructor(path: string, options: { readonly mapSize: number; readonly maxDbs?: number }) {
    this.root = open({ ...environmentOptions(path), ...options, pageSize: PAGE_BYTES });
  }

  /** See `commitBatch`. @param path the current name of the file, for errors */
  async commit(
    path: string,
    change: () => void,
    stallMs?: number,
    writer: BatchWriter = this.root,
  ): Promise<void> {
    try {
      await commitBatch(writer, path, change, stallMs);
    } catch (error) {
      this.#hasFailed = true;
      throw error;
    }
  }

  /** Must not be called while a commit is in flight, because the file may then show either state. */
  pin(onReleased?: () => void): Pin {
    this.root.resetReadTxn();
    const transaction = this.root.useReadTransaction();
    const pin: Pin = {
      check: () => {
        if (!this.#pins.has(pin)) throw new Error("the snapshot was released while it was being written");
      },
      release: () => {
        if (!this.#pins.delete(pin)) return;
        onReleased?.();
        transaction.done();
        if (this.#pins.size === 0) this.#onUnpinned();
      },
    };
    this.#pins.add(pin);
    return pin;
  }

  async whenUnpinned(): Promise<void> {
    if (this.#pins.size === 0) return;
    await new Promise<void>((resolve) => {
      this.#onUnpinned = resolve;
    });
  }

  /** Releases all pins, and waits for a commit in flight. */
  async close(): Promise<void> {
    for (const pin of this.#pins) pin.release();
    const closing = this.root.close();
    // After a failed write, LMDB may never finish closing.
    if (this.#hasFailed) closing.catch(() => {});
    else await closing;
  }
}
