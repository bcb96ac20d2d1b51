// Writes frames to a socket. The frames of one turn of the event loop share a write, which costs more than encoding them.

import type { Socket } from "node:net";
import type { MemoryAccount } from "../memory/memory-budget.js";
import { FRAME_HEADER_BYTES } from "./protocol.js";

const FIRST_CHUNK_BYTES = 1_024;
const MAX_CHUNK_BYTES = 64 * 1_024;
/** Larger payloads are not copied. */
const MAX_COPIED_BYTES = 2_048;
/** The output is flushed at this size, so that backpressure is noticed in time. */
const FLUSH_BYTES = 64 * 1_024;
/** The estimated memory that the socket's write queue needs for each buffer, in addition to the buffer's contents. */
const PIECE_BYTES = 256;
const NO_BYTES = Buffer.alloc(0);

export class FrameOutput {
  readonly #socket: Socket;
  readonly #pieces: Uint8Array[] = [];
  #pieceBytes = 0;
  /** The memory that the next write keeps alive until the socket has taken it. */
  #keptBytes = 0;
  /** Collects small frames. It is released with every write, because most connections are idle. */
  #chunk = NO_BYTES;
  #begin = 0;
  #end = 0;
  /** A write probably copies as much as the one before it, and is cheaper if that fits into one chunk. */
  #copiedBytes = 0;
  #copiedLastBytes = 0;
  #isScheduled = false;
  #isBlocked = false;

  /** @param drained is called when the socket accepts data again */
  constructor(
    socket: Socket,
    private readonly memory: MemoryAccount,
    drained: () => void,
  ) {
    this.#socket = socket;
    socket.on("drain", () => {
      this.#isBlocked = false;
      drained();
    });
  }

  /** Whether the client reads more slowly than the server writes. */
  get isBlocked(): boolean {
    return this.#isBlocked;
  }

  /** @param payload must not be modified afterwards */
  frame(type: number, flags: number, streamId: number, payload: Uint8Array): void {
    const { length } = payload;
    const isCopied = length <= MAX_COPIED_BYTES;
    this.#reserve(FRAME_HEADER_BYTES + (isCopied ? length : 0));
    const chunk = this.#chunk;
    const at = this.#end;
    chunk[at] = length >> 16;
    chunk[at + 1] = length >> 8;
    chunk[at + 2] = length;
    chunk[at + 3] = type;
    chunk[at + 4] = flags;
    chunk.writeUInt32BE(streamId, at + 5);
    this.#end = at + FRAME_HEADER_BYTES;
    if (isCopied) {
      chunk.set(payload, this.#end);
      this.#end += length;
      this.#copiedBytes += FRAME_HEADER_BYTES + length;
    } else {
      this.#closePiece();
      this.#addPiece(payload);
    }
    if (this.#pieceBytes + this.#end - this.#begin >= FLUSH_BYTES) this.flush();
    else this.#flushSoon();
  }

  /** Charges a buffer to the connection for as long as the frames written so far may refer to it. */
  keepUntilSent(bytes: number): void {
    this.#keptBytes += bytes;
    this.memory.add(bytes);
    this.#flushSoon();
  }

  readonly flush = (): void => {
    this.#isScheduled = false;
    this.#closePiece();
    const pieces = this.#pieces.splice(0);
    this.#copiedLastBytes = this.#copiedBytes || this.#copiedLastBytes;
    this.#copiedBytes = 0;
    this.#pieceBytes = 0;
    this.#chunk = NO_BYTES;
    this.#begin = 0;
    this.#end = 0;
    let keptBytes = this.#keptBytes;
    this.#keptBytes = 0;
    const release = (): void => {
      this.memory.add(-keptBytes);
      keptBytes = 0;
    };
    const socket = this.#socket;
    const last = pieces.pop();
    if (!socket.writable || (last === undefined && socket.writableLength === 0)) {
      release();
      return;
    }
    if (pieces.length > 0) socket.cork();
    for (const piece of pieces) socket.write(piece);
    this.#isBlocked = !socket.write(last ?? NO_BYTES, release);
    if (pieces.length > 0) socket.uncork();
    if (socket.writableLength === 0) release();
  };

  #flushSoon(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    // After the promises that settle in this turn, which may have responses too.
    process.nextTick(this.flush);
  }

  #reserve(bytes: number): void {
    if (this.#chunk.length - this.#end >= bytes) return;
    this.#closePiece();
    const wanted = Math.min(
      MAX_CHUNK_BYTES,
      Math.max(FIRST_CHUNK_BYTES, this.#chunk.length * 8, this.#copiedLastBytes * 2),
    );
    this.#chunk = Buffer.allocUnsafe(Math.max(wanted, bytes));
    this.keepUntilSent(this.#chunk.length);
    this.#begin = 0;
    this.#end = 0;
  }

  #closePiece(): void {
    if (this.#end > this.#begin) this.#addPiece(this.#chunk.subarray(this.#begin, this.#end));
    this.#begin = this.#end;
  }

  #addPiece(piece: Uint8Array): void {
    this.#pieces.push(piece);
    this.#keptBytes += PIECE_BYTES;
    this.memory.add(PIECE_BYTES);
    this.#pieceBytes += piece.length;
  }
}
