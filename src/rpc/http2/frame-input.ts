// Splits a client's bytes into frames, and checks the rules that apply to a single frame.

import { constants } from "node:http2";
import { compacted, Pieces } from "../wire/pieces.js";
import {
  ConnectionError,
  DEFAULT_MAX_FRAME_BYTES,
  Flag,
  FRAME_HEADER_BYTES,
  FrameType,
  frameSizeError,
  MAX_STREAM_ID,
  PREFACE,
  protocolError,
} from "./protocol.js";

/** An error that a method throws ends the connection. */
export interface FrameReceiver {
  /** Receives the complete block of a HEADERS frame and its CONTINUATION frames. */
  headers(streamId: number, isLast: boolean, block: Buffer): void;
  /** @param paddingBytes the padding of the frame, which counts for flow control */
  data(streamId: number, isLast: boolean, data: Buffer, paddingBytes: number): void;
  /** Receives all other frames of RFC 9113, except PRIORITY. */
  control(type: number, flags: number, streamId: number, payload: Buffer): void;
}

interface Rule {
  /** Whether frames of this type belong to a stream or to the connection. Default: either. */
  readonly concerns?: "stream" | "connection";
  readonly bytes?: number;
}

const RULES: ReadonlyMap<number, Rule> = new Map<number, Rule>([
  [FrameType.data, { concerns: "stream" }],
  [FrameType.headers, { concerns: "stream" }],
  [FrameType.priority, { concerns: "stream", bytes: 5 }],
  [FrameType.rstStream, { concerns: "stream", bytes: 4 }],
  [FrameType.settings, { concerns: "connection" }],
  [FrameType.pushPromise, { concerns: "stream" }],
  [FrameType.ping, { concerns: "connection", bytes: 8 }],
  [FrameType.goaway, { concerns: "connection" }],
  [FrameType.windowUpdate, { bytes: 4 }],
  [FrameType.continuation, { concerns: "stream" }],
]);

interface HeaderBlock {
  readonly streamId: number;
  readonly isLast: boolean;
  readonly pieces: Pieces;
  /** Includes the frame headers, so that empty frames count too. */
  bytes: number;
}

const PRIORITY_BYTES = 5;
const MAX_HEADER_BLOCK_BYTES = 64 * 1_024;
const NO_BYTES = Buffer.alloc(0);

export class FrameInput {
  #unread: Buffer = NO_BYTES;
  #hasPreface = false;
  #hasSettings = false;
  /** The incomplete header block. No other frame may arrive until it is complete. */
  #block: HeaderBlock | undefined;

  constructor(private readonly receiver: FrameReceiver) {}

  /** The memory of the incomplete frame and header block. */
  get heldBytes(): number {
    return (
      (this.#unread.length === 0 ? 0 : this.#unread.buffer.byteLength) +
      (this.#block?.pieces.memoryBytes ?? 0)
    );
  }

  /** @throws ConnectionError, or an error of the receiver. The connection is unusable after that */
  push(bytes: Buffer): void {
    // Completing the incomplete frame first saves copying the rest of the read.
    const hasHeader = this.#hasPreface && this.#unread.length >= FRAME_HEADER_BYTES;
    const missing = hasHeader ? FRAME_HEADER_BYTES + this.#unread.readUIntBE(0, 3) - this.#unread.length : 0;
    if (missing > 0 && missing < bytes.length) {
      this.#append(bytes.subarray(0, missing));
      this.#append(bytes.subarray(missing));
    } else this.#append(bytes);
  }

  #append(bytes: Buffer): void {
    const all = this.#unread.length === 0 ? bytes : Buffer.concat([this.#unread, bytes]);
    const end = this.#readFrames(all);
    this.#unread = end === all.length ? NO_BYTES : compacted(all.subarray(end));
  }

  /** Returns the position of the first incomplete frame. */
  #readFrames(bytes: Buffer): number {
    let at = this.#readPreface(bytes);
    while (this.#hasPreface && bytes.length - at >= FRAME_HEADER_BYTES) {
      const length = bytes.readUIntBE(at, 3);
      if (length > DEFAULT_MAX_FRAME_BYTES) throw frameSizeError(`a frame of ${length} bytes is too large`);
      const begin = at + FRAME_HEADER_BYTES;
      const end = begin + length;
      if (bytes.length < end) break;
      const streamId = bytes.readUInt32BE(at + 5) & MAX_STREAM_ID;
      this.#take(bytes[at + 3] ?? 0, bytes[at + 4] ?? 0, streamId, bytes.subarray(begin, end));
      at = end;
    }
    return at;
  }

  #readPreface(bytes: Buffer): number {
    if (this.#hasPreface) return 0;
    const start = bytes.subarray(0, PREFACE.length);
    if (!start.equals(PREFACE.subarray(0, start.length)))
      throw protocolError("the client sent no HTTP/2 connection preface");
    this.#hasPreface = start.length === PREFACE.length;
    return this.#hasPreface ? PREFACE.length : 0;
  }

  #take(type: number, flags: number, streamId: number, payload: Buffer): void {
    if (!this.#hasSettings && type !== FrameType.settings) throw protocolError("SETTINGS must come first");
    this.#hasSettings = true;
    if (this.#block !== undefined && (type !== FrameType.continuation || streamId !== this.#block.streamId)) {
      throw protocolError("another frame comes in the middle of a header block");
    }
    const rule = RULES.get(type);
    // Unknown extensions are ignored.
    if (rule === undefined) return;
    if (rule.concerns !== undefined && (rule.concerns === "stream") !== (streamId !== 0)) {
      throw protocolError(
        `a frame of type ${type} belongs to a ${rule.concerns}, and came for stream ${streamId}`,
      );
    }
    if (rule.bytes !== undefined && rule.bytes !== payload.length) {
      throw frameSizeError(`a frame of type ${type} has ${rule.bytes} bytes, not ${payload.length}`);
    }
    const isLast = (flags & Flag.endStream) !== 0;
    switch (type) {
      case FrameType.data: {
        const data = withoutPadding(flags, payload);
        this.receiver.data(streamId, isLast, data, payload.length - data.length);
        return;
      }
      case FrameType.headers: {
        const piece = withoutPriority(flags, streamId, withoutPadding(flags, payload));
        if ((flags & Flag.endHeaders) !== 0) this.receiver.headers(streamId, isLast, piece);
        else {
          this.#block = { streamId, isLast, pieces: new Pieces(), bytes: 0 };
          this.#addToBlock(this.#block, flags, piece);
        }
        return;
      }
      case FrameType.continuation:
        if (this.#block === undefined) throw protocolError("CONTINUATION without HEADERS before it");
        this.#addToBlock(this.#block, flags, payload);
        return;
      case FrameType.priority:
        requireOtherStream(streamId, payload);
        return;
      default:
        this.receiver.control(type, flags, streamId, payload);
    }
  }

  #addToBlock(block: HeaderBlock, flags: number, piece: Buffer): void {
    block.bytes += FRAME_HEADER_BYTES + piece.length;
    if (block.bytes > MAX_HEADER_BLOCK_BYTES) {
      throw new ConnectionError(constants.NGHTTP2_ENHANCE_YOUR_CALM, "a header block is too large");
    }
    if ((flags & Flag.endHeaders) === 0) {
      block.pieces.add(piece);
      return;
    }
    this.#block = undefined;
    this.receiver.headers(block.streamId, block.isLast, block.pieces.take(piece));
  }
}

function withoutPadding(flags: number, payload: Buffer): Buffer {
  if ((flags & Flag.padded) === 0) return payload;
  const end = payload.length - (payload[0] ?? 0);
  if (end < 1) throw protocolError("the padding is longer than the frame");
  return payload.subarray(1, end);
}

/** Removes the priority fields, which RFC 9113 deprecates. */
function withoutPriority(flags: number, streamId: number, payload: Buffer): Buffer {
  if ((flags & Flag.priority) === 0) return payload;
  if (payload.length < PRIORITY_BYTES)
    throw frameSizeError("a HEADERS frame is too short for its priority fields");
  requireOtherStream(streamId, payload);
  return payload.subarray(PRIORITY_BYTES);
}

function requireOtherStream(streamId: number, priority: Buffer): void {
  if ((priority.readUInt32BE() & MAX_STREAM_ID) === streamId)
    throw protocolError("a stream depends on itself");
}
