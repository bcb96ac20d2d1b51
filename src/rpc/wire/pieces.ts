// Buffers the pieces of an incomplete message. The client chooses their number and size, each piece has an overhead, and a small piece
// can keep a whole socket read in memory.

/** Pieces below this size are merged. */
const SMALL_BYTES = 1_024;
/**
 * A piece is copied if it uses less than this fraction of the memory that it keeps alive. A full HTTP/2 frame is a quarter of a socket
 * read, and each of the uploads that share a read would be charged for all of it.
 */
const USED_SHARE = 1 / 3;
/** The size of a Buffer object. */
const PIECE_BYTES = 128;
/** Small copies share chunks of this size. Node's own pool is as large as a socket read in recent versions. */
const CHUNK_BYTES = 8 * 1_024;

let chunk = Buffer.allocUnsafeSlow(0);
let chunkUsed = 0;

/** Returns the same bytes, copied if they would keep a much larger buffer alive. */
export function compacted(piece: Buffer): Buffer;
export function compacted(piece: Uint8Array): Uint8Array;
export function compacted(piece: Uint8Array): Uint8Array {
  const { byteLength } = piece.buffer;
  if (byteLength <= CHUNK_BYTES || piece.length >= byteLength * USED_SHARE) return piece;
  const copy = allocate(piece.length);
  copy.set(piece);
  return copy;
}

function allocate(bytes: number): Buffer {
  if (bytes >= CHUNK_BYTES / 2) return Buffer.allocUnsafeSlow(bytes);
  if (chunkUsed + bytes > chunk.length) {
    chunk = Buffer.allocUnsafeSlow(CHUNK_BYTES);
    chunkUsed = 0;
  }
  chunkUsed += bytes;
  return chunk.subarray(chunkUsed - bytes, chunkUsed);
}

/** Appends a piece, and merges small ones in nearly linear time. Returns by how much the memory of the list has grown. */
export function addPiece(pieces: Buffer[], piece: Buffer): number {
  let last = compacted(piece);
  let freed = 0;
  for (;;) {
    const before = pieces.at(-1);
    if (before === undefined || before.length >= SMALL_BYTES || before.length > last.length) break;
    freed += memoryOfLast(pieces);
    pieces.pop();
    if (before.length > 0) last = compacted(Buffer.concat([before, last]));
  }
  pieces.push(last);
  return memoryOfLast(pieces) - freed;
}

function memoryOfLast(pieces: readonly Buffer[]): number {
  return memoryOf(pieces.at(-1), pieces.at(-2));
}

/** The memory that the piece at one end of a list keeps alive. Neighbours may share a buffer, which counts once. */
export function memoryOf(piece: Buffer | undefined, neighbour: Buffer | undefined): number {
  const buffer = piece?.buffer;
  return PIECE_BYTES + (buffer === neighbour?.buffer ? 0 : (buffer?.byteLength ?? 0));
}

/** The pieces of a message that is not complete yet. */
export class Pieces {
  #pieces: Buffer[] = [];
  length = 0;
  /** The memory that the pieces keep alive, which can be more than their length. */
  memoryBytes = 0;

  add(piece: Buffer): void {
    if (piece.length === 0) return;
    this.memoryBytes += addPiece(this.#pieces, piece);
    this.length += piece.length;
  }

  /** Removes all pieces, and returns them joined with `last`. */
  take(last?: Buffer): Buffer {
    if (last !== undefined && this.length === 0) return last;
    const pieces = this.#pieces;
    if (last !== undefined) pieces.push(last);
    this.#pieces = [];
    this.length = 0;
    this.memoryBytes = 0;
    return pieces.length === 1 && pieces[0] !== undefined ? pieces[0] : Buffer.concat(pieces);
  }
}
