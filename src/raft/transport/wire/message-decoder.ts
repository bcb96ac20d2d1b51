// Decodes an eraftpb.Message into entries that the core can keep as they are: frozen, and copied out of the request.

import { fromBinary } from "@bufbuild/protobuf";
import { type Message, MessageSchema } from "../../../gen/eraftpb_pb.js";
import { readCompiled } from "../../../util/protobuf/codec.js";
import { WireReader } from "../../../util/protobuf/wire.js";
import { ARENA_CHUNK_BYTES, copyBytes, EntryArena, NO_BYTES } from "../../core/messages.js";

/** V8 keeps arrays up to this size on its heap, which is cheaper than a view of a chunk. Heartbeats are this small. */
const TINY_BYTES = 64;
/** A larger entry is copied alone. It would leave much of a chunk to the start of an entry that does not fit, and is copied again. */
const MAX_SHARING_BYTES = ARENA_CHUNK_BYTES / 4;

/** @throws the errors of `fromBinary` */
export function readMessage(bytes: Uint8Array): Message {
  const message = readCompiled(MessageSchema, new CopyingReader(bytes)) ?? readByReflection(bytes);
  for (const entry of message.entries) Object.freeze(entry);
  return message;
}

function readByReflection(bytes: Uint8Array): Message {
  // Unknown fields are never sent on, so they are not kept.
  const message = fromBinary(MessageSchema, bytes, { readUnknownFields: false });
  const arena = new EntryArena(message.entries);
  for (const entry of message.entries) {
    entry.data = arena.copy(entry.data);
    entry.context = arena.copy(entry.context);
  }
  message.context = copyBytes(message.context);
  return message;
}

/** Copies the input in chunks. One copy serves many entries, and no entry keeps a whole request alive. */
class CopyingReader extends WireReader {
  #chunk = NO_BYTES;
  /** The position in the input at which the chunk begins. */
  #chunkStart = 0;

  protected override slice(start: number, end: number, messageEnd: number): Uint8Array {
    if (this.input.length <= TINY_BYTES) return copyBytes(this.input.subarray(start, end));
    if (end > this.#chunkStart + this.#chunk.length) {
      const rest = messageEnd - start;
      const length = rest > MAX_SHARING_BYTES ? rest : Math.min(ARENA_CHUNK_BYTES, this.input.length - start);
      // Recent versions of Node would take a whole chunk from their pool, and it would keep a much larger buffer alive.
      this.#chunk = length <= MAX_SHARING_BYTES ? Buffer.allocUnsafe(length) : Buffer.allocUnsafeSlow(length);
      this.#chunk.set(this.input.subarray(start, start + length));
      this.#chunkStart = start;
    }
    const { buffer, byteOffset } = this.#chunk;
    return new Uint8Array(buffer, byteOffset + start - this.#chunkStart, end - start);
  }
}
