// The framing that gRPC and Connect use on streams: each message follows a five-byte prefix with its flags and length.

import { Pieces } from "./pieces.js";

export interface Frame {
  readonly flags: number;
  /** A view of the received bytes, unless the frame arrived in several pieces. */
  readonly body: Uint8Array;
}

export const FRAME_PREFIX_BYTES = 5;

export class FrameTooLarge extends Error {
  override readonly name = "FrameTooLarge";

  constructor(bytes: number, maxBytes: number) {
    super(`a message of ${bytes} bytes exceeds the limit of ${maxBytes}`);
  }
}

/** Writes the prefix of a message of the given length. */
export function writeFramePrefix(target: Buffer, length: number, flags = 0): void {
  target[0] = flags;
  target.writeUInt32BE(length, 1);
}

/** Returns a copy of the message with its prefix. */
export function framed(message: Uint8Array, flags = 0): Buffer {
  const frame = Buffer.allocUnsafe(FRAME_PREFIX_BYTES + message.length);
  writeFramePrefix(frame, message.length, flags);
  frame.set(message, FRAME_PREFIX_BYTES);
  return frame;
}

/** Splits a byte stream into frames. */
export class FrameReader {
  readonly #pieces = new Pieces();
  /** How many bytes must be buffered before the reader can proceed. */
  #needed = FRAME_PREFIX_BYTES;

  constructor(private readonly maxBytes: number) {}

  /** The memory of the incomplete frame. */
  get heldBytes(): number {
    return this.#pieces.memoryBytes;
  }

  /**
   * Yields the frames that this piece completes. Consume all of them before the next call.
   * @throws FrameTooLarge as soon as a prefix exceeds the limit. The reader is unusable after that.
   */
  *push(piece: Buffer): Generator<Frame> {
    if (this.#pieces.length + piece.length < this.#needed) {
      this.#pieces.add(piece);
      return;
    }
    const bytes = this.#pieces.take(piece);
    let start = 0;
    this.#needed = FRAME_PREFIX_BYTES;
    while (bytes.length - start >= FRAME_PREFIX_BYTES) {
      const length = bytes.readUInt32BE(start + 1);
      if (length > this.maxBytes) throw new FrameTooLarge(length, this.maxBytes);
      const end = start + FRAME_PREFIX_BYTES + length;
      if (bytes.length < end) {
        this.#needed = FRAME_PREFIX_BYTES + length;
        break;
      }
      yield { flags: bytes[start] ?? 0, body: bytes.subarray(start + FRAME_PREFIX_BYTES, end) };
      start = end;
    }
    if (start < bytes.length) this.#pieces.add(bytes.subarray(start));
  }
}
