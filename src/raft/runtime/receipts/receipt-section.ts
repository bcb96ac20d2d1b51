// A snapshot for another node or for a backup begins with the group's receipts: a magic number, checksummed blocks, and an empty
// block. The state machine's own body follows. The section describes itself, so whatever copies a body also copies the receipts.

import { crc32 } from "../../../util/checksum.js";
import { InvariantViolation } from "../../core/errors.js";
import { RECEIPTS_MAGIC as MAGIC, startsWithReceipts } from "../../shared/receipts-magic.js";
import type { SnapshotSink } from "../ports/snapshot-store.js";

const BLOCK_HEADER_BYTES = 8;
const END = Buffer.alloc(BLOCK_HEADER_BYTES);
const CHUNK_BYTES = 256 * 1024;

export async function writeSection(blocks: Iterable<Uint8Array>, sink: SnapshotSink): Promise<void> {
  let parts: Uint8Array[] = [MAGIC];
  let bytes = 0;
  for (const block of blocks) {
    const header = Buffer.allocUnsafe(BLOCK_HEADER_BYTES);
    header.writeUInt32BE(block.length, 0);
    header.writeUInt32BE(crc32(block), 4);
    parts.push(header, block);
    bytes += block.length;
    if (bytes < CHUNK_BYTES) continue;
    await sink(Buffer.concat(parts));
    parts = [];
    bytes = 0;
  }
  await sink(Buffer.concat([...parts, END]));
}

/** Returns the sink for a body without receipts. If its own bytes look like a section, an empty one is put before them. */
export function withoutSection(sink: SnapshotSink): SnapshotSink {
  let isFirst = true;
  return (chunk) => {
    // The store reports a chunk that is not bytes.
    const isMistakable = isFirst && chunk instanceof Uint8Array && startsWithReceipts(chunk);
    isFirst &&= chunk?.length === 0;
    return sink(isMistakable ? Buffer.concat([MAGIC, END, chunk]) : chunk);
  };
}

/** Yields the state machine's part of a body. */
export async function* machineChunks(body: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  await using reader = new BodyReader(body);
  if (await reader.enterSection()) for await (const _ of reader.blocks());
  yield* reader.rest();
}

/** Reads a body from its start. A chunk need only be valid until the next one is requested. */
export class BodyReader implements AsyncDisposable {
  readonly #chunks: AsyncIterator<Uint8Array>;
  #unread: Uint8Array = new Uint8Array(0);

  constructor(body: AsyncIterable<Uint8Array>) {
    this.#chunks = body[Symbol.asyncIterator]();
  }

  /** Returns whether the body has receipts. */
  async enterSection(): Promise<boolean> {
    await this.#fill();
    if (this.#unread.length >= MAGIC.length && !startsWithReceipts(this.#unread)) return false;
    const start = await this.#take(MAGIC.length);
    if (startsWithReceipts(start)) return true;
    this.#unread = new Uint8Array([...start, ...this.#unread]);
    return false;
  }

  /** @throws InvariantViolation if the section is damaged */
  async *blocks(): AsyncGenerator<Buffer> {
    for (;;) {
      const header = await this.#take(BLOCK_HEADER_BYTES);
      if (header.equals(END)) return;
      const block = header.length < BLOCK_HEADER_BYTES ? undefined : await this.#take(header.readUInt32BE(0));
      if (block === undefined || crc32(block) !== header.readUInt32BE(4))
        throw new InvariantViolation("the receipts of idempotency keys in the snapshot are damaged");
      yield block;
    }
  }

  async *rest(): AsyncGenerator<Uint8Array> {
    while (await this.#fill()) {
      const chunk = this.#unread;
      this.#unread = chunk.subarray(chunk.length);
      yield chunk;
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#chunks.return?.();
  }

  /** Returns a copy, which is shorter if the body ends. */
  async #take(bytes: number): Promise<Buffer> {
    const parts: Uint8Array[] = [];
    for (let left = bytes; left > 0 && (await this.#fill());) {
      const part = Buffer.from(this.#unread.subarray(0, left));
      this.#unread = this.#unread.subarray(part.length);
      left -= part.length;
      parts.push(part);
    }
    return Buffer.concat(parts);
  }

  /** Returns false at the end of the body. */
  async #fill(): Promise<boolean> {
    while (this.#unread.length === 0) {
      const next = await this.#chunks.next();
      if (next.done === true) return false;
      this.#unread = next.value;
    }
    return true;
  }
}
