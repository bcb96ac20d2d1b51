// A simple, conforming HTTP/2 client that tracks the windows in both directions, the header table and each response. It uses no
// network, so data arrives synchronously.

import { Socket } from "node:net";
import { HeaderDecoder } from "../../../src/rpc/http2/header-decoder.js";
import {
  END_HEADERS,
  END_STREAM,
  type Frame,
  FrameSplitter,
  frame,
  PADDED,
  PREFACE,
  REQUEST,
  Type,
  uint32,
} from "./raw-client.js";

type Field = readonly [name: string, value: string];

const DEFAULT_WINDOW = 65_535;
const MAX_FRAME = 16_384;
const TABLE_BYTES = 4_096;
const FIRST_DYNAMIC = 62;
const PERIOD = 4_093;
const PATTERN = Buffer.from(Array.from({ length: 70_000 }, (_, at) => ((at % PERIOD) * 31) % 251));

/** Returns the bytes that every test body has at this offset. */
export function bytesAt(at: number, length: number): Buffer {
  return PATTERN.subarray(at % PERIOD, (at % PERIOD) + length);
}

export function must(holds: boolean, invariant: string): void {
  if (!holds) throw new Error(`invariant violated: ${invariant}`);
}

/** The server's end of an in-memory connection. */
export class InMemorySocket extends Socket {
  #isRead = true;
  #wasRead = (): void => {};

  constructor(private readonly deliver: (bytes: Uint8Array) => void) {
    super();
  }

  /** Whether the client reads from the socket. */
  set isRead(isRead: boolean) {
    this.#isRead = isRead;
    if (!isRead) return;
    const wasRead = this.#wasRead;
    this.#wasRead = () => {};
    wasRead();
  }

  override _read(): void {}

  override _write(piece: Uint8Array, _encoding: string, done: () => void): void {
    this.deliver(piece);
    if (this.#isRead) done();
    else this.#wasRead = done;
  }

  override _writev(pieces: { readonly chunk: Uint8Array }[], done: () => void): void {
    this._write(Buffer.concat(pieces.map(({ chunk }) => chunk)), "", done);
  }

  override _final(done: () => void): void {
    done();
  }
}

export interface ClientStream {
  readonly id: number;
  readonly fields: readonly Field[];
  sentBytes: number;
  hasSentAll: boolean;
  isCancelled: boolean;
  /** The send window for the request. */
  window: number;
  /** The window granted for the response. */
  responseWindow: number;
  /** The response headers, followed by the trailers. */
  readonly responseFields: (readonly Field[])[];
  respondedBytes: number;
  hasResponse: boolean;
  resetCode: number | undefined;
}

export class CountingClient {
  readonly socket = new InMemorySocket((bytes) => this.#take(bytes));
  readonly streams = new Map<number, ClientStream>();
  maxStreams = 0;
  streamWindow = 0;
  /** The connection's send window for requests. */
  window = DEFAULT_WINDOW;
  /** The connection's window for responses. */
  responseWindow = DEFAULT_WINDOW;
  initialResponseWindow = DEFAULT_WINDOW;
  /** Streams after `lastId` were not processed and may be retried elsewhere. */
  goaway: { readonly lastId: number; readonly code: number } | undefined;
  readonly #frames = new FrameSplitter();
  readonly #decoder = new HeaderDecoder(100_000);
  #block: Buffer[] = [];
  #endsStream = false;
  /** The dynamic table, newest entry first. */
  #table: Field[] = [];
  #nextId = 1;

  /** @param cut the offset at which the bytes are split into two chunks */
  send(bytes: Buffer, cut = 0): void {
    const at = cut % bytes.length;
    if (at > 0) this.socket.emit("data", bytes.subarray(0, at));
    this.socket.emit("data", bytes.subarray(at));
  }

  begin(): void {
    this.send(Buffer.concat([PREFACE, frame(Type.settings, 0, 0)]), 30);
  }

  open(fields: readonly Field[], isAll: boolean, cut = 0): ClientStream {
    const stream: ClientStream = {
      id: this.#nextId,
      fields,
      sentBytes: 0,
      hasSentAll: isAll,
      isCancelled: false,
      resetCode: undefined,
      window: this.streamWindow,
      responseWindow: this.initialResponseWindow,
      responseFields: [],
      respondedBytes: 0,
      hasResponse: false,
    };
    this.#nextId += 2;
    this.streams.set(stream.id, stream);
    this.#sendHeaders(stream.id, isAll, Buffer.concat([REQUEST, this.#encode(fields)]), cut);
    return stream;
  }

  /** Sends as many of the wanted bytes as the windows allow, and returns that number. */
  data(stream: ClientStream, wanted: number, isPadded = false, cut = 0): number {
    const padding = isPadded ? 11 : 0;
    const bytes = Math.min(wanted, MAX_FRAME - padding, stream.window - padding, this.window - padding);
    if (bytes < 0) return 0;
    const body = bytesAt(stream.sentBytes, bytes);
    const payload = isPadded
      ? Buffer.concat([Buffer.from([padding - 1]), body, Buffer.alloc(padding - 1)])
      : body;
    stream.sentBytes += bytes;
    stream.window -= payload.length;
    this.window -= payload.length;
    this.send(frame(Type.data, isPadded ? PADDED : 0, stream.id, payload), cut);
    return bytes;
  }

  finish(stream: ClientStream, trailers?: readonly Field[], cut = 0): void {
    stream.hasSentAll = true;
    if (trailers === undefined) this.send(frame(Type.data, END_STREAM, stream.id), cut);
    else this.#sendHeaders(stream.id, true, this.#encode(trailers), cut);
  }

  cancel(stream: ClientStream): void {
    stream.isCancelled = true;
    this.send(frame(Type.rstStream, 0, stream.id, uint32(8)));
  }

  widen(stream: ClientStream | undefined, bytes: number): void {
    (stream ?? this).responseWindow += bytes;
    this.send(frame(Type.windowUpdate, 0, stream?.id ?? 0, uint32(bytes)));
  }

  resize(bytes: number): void {
    for (const stream of this.streams.values()) stream.responseWindow += bytes - this.initialResponseWindow;
    this.initialResponseWindow = bytes;
    this.send(frame(Type.settings, 0, 0, [0, 4, ...uint32(bytes)]));
  }

  #sendHeaders(id: number, isAll: boolean, block: Buffer, cut: number): void {
    const flags = isAll ? END_STREAM : 0;
    const at = cut % (block.length + 1);
    const frames =
      at % 2 === 0
        ? [frame(Type.headers, flags | END_HEADERS, id, block)]
        : [
            frame(Type.headers, flags, id, block.subarray(0, at)),
            frame(Type.continuation, END_HEADERS, id, block.subarray(at)),
          ];
    this.send(Buffer.concat(frames), cut);
  }

  /** Encodes known fields by index and adds the others to the table. */
  #encode(fields: readonly Field[]): Buffer {
    const pieces = fields.map(([name, value]) => {
      const known = this.#table.findIndex((field) => field[0] === name && field[1] === value);
      if (known !== -1) return integer(0x80, 7, FIRST_DYNAMIC + known);
      const named = this.#table.findIndex((field) => field[0] === name);
      const start =
        named === -1 ? [integer(0x40, 6, 0), hpackText(name)] : [integer(0x40, 6, FIRST_DYNAMIC + named)];
      this.#table.unshift([name, value]);
      while (this.#table.reduce((bytes, field) => bytes + field.join("").length + 32, 0) > TABLE_BYTES)
        this.#table.pop();
      return Buffer.concat([...start, hpackText(value)]);
    });
    return Buffer.concat(pieces);
  }

  #take(bytes: Uint8Array): void {
    this.#frames.push(bytes);
    for (let next = this.#frames.take(); next !== undefined; next = this.#frames.take()) this.#read(next);
  }

  #read({ type, flags, streamId, payload }: Frame): void {
    const stream = this.streams.get(streamId);
    must(payload.length <= MAX_FRAME, "no frame exceeds the size limit");
    must(this.#block.length === 0 || type === Type.continuation, "no frame interrupts a header block");
    must((streamId === 0) === (stream === undefined), `stream ${streamId} was opened`);
    if (type === Type.settings && (flags & 1) === 0) {
      for (let at = 0; at < payload.length; at += 6) {
        if (payload[at + 1] === 3) this.maxStreams = payload.readUInt32BE(at + 2);
        if (payload[at + 1] === 4) this.streamWindow = payload.readUInt32BE(at + 2);
      }
    } else if (type === Type.windowUpdate) (stream ?? this).window += payload.readUInt32BE();
    else if (type === Type.goaway)
      this.goaway = { lastId: payload.readUInt32BE(), code: payload.readUInt32BE(4) };
    else if (stream === undefined) return;
    else if (type === Type.rstStream) {
      must(stream.resetCode === undefined, "a stream is reset once");
      stream.resetCode = payload.readUInt32BE();
    } else this.#readResponse(stream, type, flags, payload);
  }

  #readResponse(stream: ClientStream, type: number, flags: number, payload: Buffer): void {
    must(!stream.hasResponse && stream.resetCode === undefined, "no frame follows the end of a response");
    if (type === Type.data) {
      const { respondedBytes, responseFields } = stream;
      must(responseFields.length === 1, "headers come before data");
      must(payload.equals(bytesAt(respondedBytes, payload.length)), "the response body arrives unchanged");
      must(
        payload.length <= Math.max(0, Math.min(this.responseWindow, stream.responseWindow)),
        "data fits the flow-control window",
      );
      stream.respondedBytes += payload.length;
      stream.responseWindow -= payload.length;
      this.responseWindow -= payload.length;
    } else {
      this.#block.push(payload);
      if (type === Type.headers) this.#endsStream = (flags & END_STREAM) !== 0;
      if ((flags & END_HEADERS) === 0) return;
      stream.responseFields.push(this.#decoder.decode(Buffer.concat(this.#block.splice(0))) ?? []);
      stream.hasResponse = this.#endsStream;
      return;
    }
    stream.hasResponse = (flags & END_STREAM) !== 0;
  }
}

export function hpackText(value: string): Buffer {
  return Buffer.concat([integer(0, 7, value.length), Buffer.from(value, "latin1")]);
}

function integer(flags: number, bits: number, value: number): Buffer {
  const limit = 2 ** bits - 1;
  if (value < limit) return Buffer.from([flags | value]);
  const bytes = [flags | limit];
  let rest = value - limit;
  for (; rest >= 128; rest = Math.floor(rest / 128)) bytes.push((rest % 128) + 128);
  return Buffer.from([...bytes, rest]);
}
