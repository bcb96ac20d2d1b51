// Reads the body of a request as messages, and charges what it buffers to the memory budget.

import { Code, ConnectError } from "@connectrpc/connect";
import { type Compression, compressedFlag } from "@connectrpc/connect/protocol";
import type { MemoryAccount } from "../memory/memory-budget.js";
import { decompress } from "../protocols/compression.js";
import type { MessageReader, Protocol } from "../protocols/protocol.js";
import { type Frame, FrameTooLarge } from "../wire/message-frames.js";
import { compacted } from "../wire/pieces.js";
import { outOfMemory, tooLarge } from "./call.js";

/** All methods throw a ConnectError for a body that is malformed or too large. */
export class RequestBody {
  readonly #reader: MessageReader;
  /** The last piece, until all of its messages are read. */
  #piece: Buffer | undefined;
  #frames: Iterator<Frame> | undefined;
  #single: Frame | undefined;

  constructor(
    protocol: Protocol,
    private readonly compression: Compression | undefined,
    private readonly maxBytes: number,
    private readonly memory: MemoryAccount,
  ) {
    this.#reader = protocol.reader(maxBytes, compression !== undefined);
  }

  /** No further piece may be pushed until `read` has returned undefined. */
  push(piece: Buffer): void {
    this.#piece = piece;
    this.memory.holdUpload(this.#reader.heldBytes + piece.buffer.byteLength);
  }

  /** Returns the next message, or undefined if none is complete. @param hasEnded the client has sent the whole body */
  read(hasEnded: boolean): Frame | undefined {
    try {
      if (this.#piece !== undefined) {
        this.#frames ??= this.#reader.push(this.#piece)[Symbol.iterator]();
        const next = this.#frames.next();
        if (next.done !== true) return next.value;
        this.#piece = undefined;
        this.#frames = undefined;
      }
      this.memory.holdUpload(hasEnded ? 0 : this.#reader.heldBytes + (this.#single?.body.length ?? 0));
      return hasEnded ? this.#reader.end() : undefined;
    } catch (error) {
      throw error instanceof FrameTooLarge ? tooLarge("readMaxBytes", this.maxBytes) : error;
    }
  }

  /** Replaces `push` and `read` for a method that takes one message. */
  pushSingle(piece: Buffer, methodKind: string): void {
    this.#piece = piece;
    for (let frame = this.read(false); frame !== undefined; frame = this.read(false)) {
      if (this.#single !== undefined) throw wrongCount("received extra", methodKind);
      this.#single = { flags: frame.flags, body: compacted(frame.body) };
    }
  }

  /** Returns the one message of a body that has ended. */
  takeSingle(methodKind: string): Frame {
    const frame = this.read(true) ?? this.#single;
    if (frame === undefined) throw wrongCount("missing", methodKind);
    this.#single = undefined;
    return frame;
  }

  decompress({ flags, body }: Frame): Uint8Array | Promise<Uint8Array> {
    // Only a response has a frame for its end.
    if ((flags & ~compressedFlag) !== 0) throw new ConnectError("unexpected end flag", Code.InvalidArgument);
    if ((flags & compressedFlag) === 0) return body;
    if (this.compression === undefined) {
      throw new ConnectError(
        "received compressed envelope, but do not know how to decompress",
        Code.Internal,
      );
    }
    const { memory } = this;
    // Pinned, because the message stays in the queue for decompression even if the call is closed.
    if (!memory.pin(body.length)) throw outOfMemory();
    const unpin = (): void => memory.unpin(body.length);
    const plain = decompress(this.compression, body, this.maxBytes, () => memory.enforce());
    if (plain instanceof Promise) return plain.finally(unpin);
    unpin();
    return plain;
  }

  /** Releases what is buffered. The body must be dropped after that. */
  discard(): void {
    this.memory.holdUpload(0);
  }
}

/** Uses the wording of connect-es. */
function wrongCount(problem: "missing" | "received extra", methodKind: string): ConnectError {
  const kind = methodKind.replace("_", "-");
  return new ConnectError(`protocol error: ${problem} input message for ${kind} method`, Code.Unimplemented);
}
