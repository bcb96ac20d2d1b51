// Encodes and decodes the messages of CallService.Exchange at a fraction of protobuf-es's cost. Calls are decoded one at a time, so a
// message with millions of them takes no more memory than its bytes.

import { BinaryReader } from "@bufbuild/protobuf/wire";
import { CallService } from "../../gen/raftnode/calls_pb.js";
import { BackwardWriter } from "../../util/protobuf/backward-writer.js";
import { FRAME_PREFIX_BYTES, writeFramePrefix } from "../wire/message-frames.js";

export const EXCHANGE_PATH = `/${CallService.typeName}/${CallService.method.exchange.name}`;

export interface OutgoingRequest {
  readonly id: number;
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array;
  readonly timeoutMs: number;
}

export interface IncomingRequest {
  readonly kind: "call";
  readonly id: number;
  readonly path: string;
  /** Undefined if the call has only the headers of its stream. */
  readonly headers: Readonly<Record<string, string>> | undefined;
  readonly body: Uint8Array;
  /** 0 means no deadline. */
  readonly timeoutMs: number;
}

export interface Cancellation {
  readonly kind: "cancelled";
  readonly id: number;
}

export interface CallResult {
  readonly id: number;
  /** Whether `body` is an encoded CallError. */
  readonly failed: boolean;
  readonly body: Uint8Array;
}

/** The calls or responses of one turn share a message up to this size. Larger ones are sent alone. */
export const MAX_SHARED_BYTES = 64 * 1024;
/** The typical size of the path, headers and numbers of a call. */
const USUAL_OVERHEAD_BYTES = 128;
/** Limits what is read of a call before it is authenticated. HTTP/2 has the same limit for headers. */
const MAX_CALL_HEAD_BYTES = 64 * 1024;
const NOTHING = new Uint8Array(0);
/** An upper bound for the numbers, tags and lengths of one call or response. */
const SCALARS_BYTES = 48;
/** An upper bound for the tags and lengths of one header. */
const HEADER_BYTES = 16;

/** Groups parts into messages, in order. */
export function* inMessages<T extends { readonly body: Uint8Array }>(
  parts: readonly T[],
): Generator<readonly T[]> {
  let from = 0;
  let bytes = 0;
  for (const [at, { body }] of parts.entries()) {
    const size = body.length + USUAL_OVERHEAD_BYTES;
    if (at > from && bytes + size > MAX_SHARED_BYTES) {
      yield parts.slice(from, at);
      from = at;
      bytes = 0;
    }
    bytes += size;
  }
  if (from < parts.length) yield from === 0 ? parts : parts.slice(from);
}

/**
 * Encodes an ExchangeRequest with its frame prefix. The result can have two pieces, because the body of a large call is not
 * copied.
 */
export function encodeRequest(
  calls: readonly OutgoingRequest[],
  cancelled: readonly number[],
): readonly Uint8Array[] {
  const isAlone = calls.length === 1 && cancelled.length === 0;
  const [{ body: tail } = { body: NOTHING }] = calls;
  if (!isAlone || tail.length <= MAX_SHARED_BYTES) return [encodeHead(calls, cancelled, NOTHING)];
  return [encodeHead(calls, cancelled, tail), tail];
}

/** Encodes the request without `tail`, which is empty or the body of the last call. */
function encodeHead(
  calls: readonly OutgoingRequest[],
  cancelled: readonly number[],
  tail: Uint8Array,
): Uint8Array {
  let bound = FRAME_PREFIX_BYTES + 16 + cancelled.length * 5;
  for (const { path, headers, body } of calls) {
    bound += SCALARS_BYTES + 3 * path.length + (body === tail ? 0 : body.length);
    for (const name in headers) bound += HEADER_BYTES + 3 * (name.length + (headers[name]?.length ?? 0));
  }
  const buffer = Buffer.allocUnsafe(bound);
  const writer = new BackwardWriter(buffer);
  if (cancelled.length > 0) {
    for (let at = cancelled.length - 1; at >= 0; at -= 1) writer.varint(cancelled[at] ?? 0);
    writer.close(2, bound);
  }
  for (let at = calls.length - 1; at >= 0; at -= 1) {
    const call = calls[at];
    if (call === undefined) continue;
    const end = writer.position;
    if (call.body === tail) writer.close(3, end + tail.length);
    else writer.bytes(3, call.body);
    writeHeaders(writer, call.headers);
    writer.small(4, call.timeoutMs);
    if (call.path.length > 0) writer.text(2, call.path);
    writer.small(1, call.id);
    writer.close(1, end + tail.length);
  }
  return framed(buffer, writer, tail.length);
}

function writeHeaders(writer: BackwardWriter, headers: OutgoingRequest["headers"]): void {
  const names = Object.keys(headers);
  for (let nth = names.length - 1; nth >= 0; nth -= 1) {
    const name = names[nth] ?? "";
    const end = writer.position;
    writer.text(2, headers[name] ?? "");
    writer.text(1, name);
    writer.close(5, end);
  }
}

/** Encodes an ExchangeResponse with its frame prefix. */
export function encodeResponse(results: readonly CallResult[]): Uint8Array {
  let bound = FRAME_PREFIX_BYTES;
  for (const { body } of results) bound += SCALARS_BYTES + body.length;
  const buffer = Buffer.allocUnsafe(bound);
  const writer = new BackwardWriter(buffer);
  for (let at = results.length - 1; at >= 0; at -= 1) {
    const result = results[at];
    if (result === undefined) continue;
    const end = writer.position;
    writer.bytesAlways(result.failed ? 3 : 2, result.body);
    writer.small(1, result.id);
    writer.close(1, end);
  }
  return framed(buffer, writer, 0);
}

/** Yields the calls and cancellations of an ExchangeRequest in order. @throws when it reaches malformed bytes */
export function* readRequest(bytes: Uint8Array): Generator<IncomingRequest | Cancellation> {
  const reader = new BinaryReader(bytes);
  let unknownFields = 0;
  while (reader.pos < reader.len) {
    const tag = reader.uint32();
    if (tag === bytesField(1)) yield readCall(reader, endOfField(reader));
    else if (tag === varintField(2)) yield { kind: "cancelled", id: reader.uint32() };
    else if (tag === bytesField(2)) {
      const end = endOfField(reader);
      while (reader.pos < end) yield { kind: "cancelled", id: reader.uint32() };
    } else {
      skip(reader, tag);
      unknownFields += 1;
      if (unknownFields > MAX_CALL_HEAD_BYTES) throw new Error("it has too many unknown fields");
    }
  }
}

/** Reads the first call of an incomplete ExchangeRequest up to its body, which clients put last. @throws if the bytes end before that */
export function readFirstCall(beginning: Uint8Array): IncomingRequest {
  const reader = new BinaryReader(beginning);
  if (reader.uint32() !== bytesField(1)) throw new Error("the request does not begin with a call");
  reader.uint32();
  return readCall(reader, reader.len, true);
}

function readCall(reader: BinaryReader, end: number, stopsAtBody = false): IncomingRequest {
  const start = reader.pos;
  let id = 0;
  let path = "";
  let body: Uint8Array = NOTHING;
  let timeoutMs = 0;
  let headers: Record<string, string> | undefined;
  while (hasField(reader, end)) {
    requireSmallHead(reader, start + body.length);
    const tag = reader.uint32();
    if (stopsAtBody && tag === bytesField(3)) break;
    if (tag === varintField(1)) id = reader.uint32();
    else if (tag === bytesField(2)) path = pathOf(headField(reader, start + body.length));
    else if (tag === bytesField(3)) body = reader.bytes();
    else if (tag === varintField(4)) timeoutMs = reader.uint32();
    else if (tag === bytesField(5)) {
      headers ??= {};
      const [name, value] = readHeader(headField(reader, start + body.length));
      headers[name.toLowerCase()] = value;
    } else skip(reader, tag);
  }
  return { kind: "call", id, path, headers, body, timeoutMs };
}

/** Reads the path or a header of a call. */
function headField(reader: BinaryReader, origin: number): Uint8Array {
  const field = reader.bytes();
  requireSmallHead(reader, origin);
  return field;
}

/** @param origin the start of the call, plus the length of its body if that has been read */
function requireSmallHead(reader: BinaryReader, origin: number): void {
  if (reader.pos - origin <= MAX_CALL_HEAD_BYTES) return;
  throw new Error(`the path and headers of a call exceed ${MAX_CALL_HEAD_BYTES} bytes`);
}

let lastPath = { bytes: NOTHING, text: "" };

/** Consecutive calls mostly have the same path. Reusing its string saves decoding it, and hashing it to find the route. */
function pathOf(bytes: Uint8Array): string {
  const known = lastPath.bytes;
  let same = 0;
  while (same < known.length && known[same] === bytes[same]) same += 1;
  if (same !== known.length || same !== bytes.length)
    lastPath = { bytes: new Uint8Array(bytes), text: textOf(bytes) };
  return lastPath.text;
}

function readHeader(bytes: Uint8Array): [name: string, value: string] {
  const reader = new BinaryReader(bytes);
  const header: [string, string] = ["", ""];
  while (reader.pos < reader.len) {
    const tag = reader.uint32();
    if (tag === bytesField(1)) header[0] = textOf(reader.bytes());
    else if (tag === bytesField(2)) header[1] = textOf(reader.bytes());
    else skip(reader, tag);
  }
  return header;
}

/** Reads the length of a nested message. It is read in place, because a reader of its own would cost more than its fields. */
function endOfField(reader: BinaryReader): number {
  return reader.uint32() + reader.pos;
}

function hasField(reader: BinaryReader, end: number): boolean {
  if (reader.pos > end || end > reader.len) throw new RangeError("a field extends beyond its message");
  return reader.pos < end;
}

// Tags are compared as plain numbers, because `BinaryReader.tag` allocates a pair for each.

function varintField(field: number): number {
  return field << 3;
}

function bytesField(field: number): number {
  return (field << 3) | 2;
}

function skip(reader: BinaryReader, tag: number): void {
  reader.skip(tag & 7, tag >>> 3);
}

function textOf(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("utf8");
}

/** Adds the frame prefix to what was written. The message continues for `following` more bytes. */
function framed(buffer: Buffer, writer: BackwardWriter, following: number): Uint8Array {
  const length = writer.written().length + following;
  const start = writer.position - FRAME_PREFIX_BYTES;
  writeFramePrefix(buffer.subarray(start), length);
  return buffer.subarray(start);
}
