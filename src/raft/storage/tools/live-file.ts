// Reads a log that a node may be writing, without lmdb and without a write of its own.
//
// The node is asked to pin the pages. It may not: it is suspended, runs an older version, has a lock that is no socket, has started
// later, or has ended a pin that cost too much space. So nothing counts as damage until `requireStable` has confirmed it.

import type { Socket } from "node:net";
import { isDeepStrictEqual } from "node:util";
import { connectToHolder } from "../folder-lock.js";
import { corrupt, LmdbFile } from "../lmdb/lmdb-file.js";
import { pageTransaction } from "../lmdb/lmdb-page.js";
import { readTree } from "../lmdb/lmdb-tree.js";
import { PIN_MESSAGE } from "../log/page-pins.js";
import { StorageFault } from "../storage-fault.js";

const ANSWER_TIMEOUT_MS = 2_000;
/** The meta pages do not match if the node writes between the two reads. */
const META_ATTEMPTS = 50;
/** Above every key of the log. */
const LAST_KEY = Buffer.from([0xff]);

/** The node has reused pages that a tool had yet to read. That says nothing about the health of the log. */
export class LogChanged extends StorageFault {
  constructor(file: string) {
    super("locked", {
      file,
      problem: "the running node has changed the log while it was being read",
      remedy: "try again, or stop the node first",
    });
  }
}

/** A tool's side of log/page-pins.ts. */
export class NodePin {
  private constructor(private readonly socket: Socket) {}

  /** Returns undefined if the holder of the lock does not pin its pages. @param claim the path of its claim */
  static async request(claim: string): Promise<NodePin | undefined> {
    const socket = await connectToHolder(claim);
    if (socket === undefined) return undefined;
    const pin = new NodePin(socket);
    return (await pin.isHeld()) ? pin : undefined;
  }

  /** Whether the pin has held until now. */
  async isHeld(): Promise<boolean> {
    const { socket } = this;
    if (socket.destroyed) return false;
    const { promise, resolve } = Promise.withResolvers<boolean>();
    const onAnswer = (): void => resolve(true);
    const onClose = (): void => resolve(false);
    const timer = setTimeout(() => socket.destroy(), ANSWER_TIMEOUT_MS);
    socket.on("data", onAnswer).on("close", onClose).write(PIN_MESSAGE);
    return promise.finally(() => {
      clearTimeout(timer);
      socket.off("data", onAnswer).off("close", onClose);
    });
  }

  release(): void {
    this.socket.destroy();
  }
}

/** A file as of the time it was opened. Reading a page of a later transaction throws. */
export class LiveFile extends LmdbFile {
  readonly #kept = new Map<number, Buffer>();
  #isKeeping = false;
  #hasReadOddPage = false;
  /** Valid only if it was taken before the file was opened. */
  #pin: NodePin | undefined;

  /** @throws StorageFault as `LmdbFile.open` does */
  static openWith(path: string, pin: NodePin | undefined): LiveFile {
    const file = betweenWrites(() =>
      LmdbFile.withDescriptor(path, (descriptor) => {
        const opened = new LiveFile(path, descriptor);
        // A meta page that is read while it is written may mix two transactions.
        if (!opened.#isNewest()) throw new LogChanged(path);
        return opened;
      }),
    );
    file.#pin = pin;
    return file;
  }

  /**
   * Copies the pages that nearly every commit replaces: the small trees, and both ends of the others. The rest stays in place
   * until its entries are deleted, so a log can usually be read without a pin.
   */
  keepChangingPages(): void {
    this.#isKeeping = true;
    const trees = [...readTree(this, this.meta.mainTree)].filter((item) => item.kind === "tree");
    for (const { info } of trees) readTree(this, info, { from: LAST_KEY }).next();
    for (const { info } of trees) readTree(this, info).next();
    readTree(this, this.meta.freeTree).forEach(() => {});
    this.#isKeeping = false;
  }

  /**
   * Confirms that what was read so far belongs to the transaction of `meta`.
   * @throws LogChanged if it may not
   */
  async requireStable(): Promise<void> {
    if (this.#isNewest() || (await this.#pin?.isHeld()) === true) return;
    throw new LogChanged(this.file);
  }

  /** Runs a function that reads the file. @throws LogChanged in place of a result or an error that changed pages may have caused */
  async read<Result>(run: () => Promise<Result>): Promise<Result> {
    try {
      const result = await run();
      if (this.#hasReadOddPage) await this.requireStable();
      return result;
    } catch (error) {
      if (!(error instanceof LogChanged)) await this.requireStable();
      throw error;
    }
  }

  override readPages(page: number, count: number, target: Buffer): void {
    const bytes = count * this.meta.pageBytes;
    const kept = this.#kept.get(page);
    if (kept?.length === bytes) {
      kept.copy(target);
      return;
    }
    super.readPages(page, count, target);
    if (target.readBigUInt64LE(0) !== BigInt(page)) this.#hasReadOddPage = true;
    // A newer page would be intact in itself, and so pass every check. The header is read last, to cover a write during the read.
    else if (super.pageTransaction(page) > this.meta.transaction && !this.#isNewest())
      throw corrupt(this.file, `page ${page}`, "it was written after the newest transaction");
    if (this.#isKeeping) this.#kept.set(page, Buffer.from(target.subarray(0, bytes)));
  }

  override pageTransaction(page: number): bigint {
    const kept = this.#kept.get(page);
    return kept === undefined ? super.pageTransaction(page) : pageTransaction(kept);
  }

  #isNewest(): boolean {
    try {
      return isDeepStrictEqual(this.readAgain().meta, this.meta);
    } catch {
      return false;
    }
  }
}

function betweenWrites(open: () => LiveFile): LiveFile {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return open();
    } catch (error) {
      if (attempt === META_ATTEMPTS) throw error;
    }
  }
}
