// An encoded message in several pieces, which are sent one after the other. Joining them would double the memory of a large
// response, and would copy the pieces that responses share.

/** Smaller pieces are joined, because each piece costs a frame and a write. */
const SMALL_BYTES = 4 * 1024;
const JOINED_BYTES = 64 * 1024;

export class ByteChain {
  readonly length: number;

  /** @param pieces must not be modified afterwards */
  constructor(readonly pieces: readonly Uint8Array[]) {
    this.length = pieces.reduce((sum, { length }) => sum + length, 0);
  }
}

export type Encoded = Uint8Array | ByteChain;

export function piecesOf(encoded: Encoded): readonly Uint8Array[] {
  return encoded instanceof ByteChain ? encoded.pieces : [encoded];
}

export function joined(encoded: Encoded): Uint8Array {
  return encoded instanceof ByteChain ? Buffer.concat(encoded.pieces, encoded.length) : encoded;
}

/** Yields the same bytes, with runs of small pieces joined. */
export function* coalesced(pieces: Iterable<Uint8Array>): Generator<Uint8Array> {
  let run: Uint8Array[] = [];
  let runBytes = 0;
  for (const piece of pieces) {
    const isSmall = piece.length < SMALL_BYTES;
    if (runBytes > 0 && (!isSmall || runBytes >= JOINED_BYTES)) {
      yield Buffer.concat(run, runBytes);
      run = [];
      runBytes = 0;
    }
    if (isSmall) {
      run.push(piece);
      runBytes += piece.length;
    } else yield piece;
  }
  if (runBytes > 0) yield Buffer.concat(run, runBytes);
}
