// Encodes and decodes messages with many entries in slices, because 100,000 entries at once would block the event loop for half a
// second. It relies on protobuf's rule that concatenated encodings decode as one merged message.

import {
  create,
  type DescField,
  type DescMessage,
  type DescMethodUnary,
  type MessageShape,
  mergeFromBinary,
  toBinary,
} from "@bufbuild/protobuf";
import { isReflectMessage, type ReflectMessage, reflect } from "@bufbuild/protobuf/reflect";
import { BinaryReader, BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { EmptySchema } from "@bufbuild/protobuf/wkt";
import type { Transport } from "@connectrpc/connect";
import type { TxnResponse } from "../../../gen/etcd/rpc_pb.js";
import type { TxnResponse as OwnTxnResponse } from "../../../gen/raftnode/kv_pb.js";
import type { KvResult } from "../../../gen/records/store_pb.js";
import { callUnary } from "../../../rpc/dialing/unary.js";
import { withEncoder } from "../../../rpc/protocols/shared-encoding.js";
import { ByteChain } from "../../../rpc/wire/byte-chain.js";
import type { ForwardOptions } from "../../../server/services/leader/forwarding.js";
import type { Clock } from "../../../util/clock.js";
import { decodeMessage, encodeMessage } from "../../../util/protobuf/codec.js";
import { runInTurns, type Work } from "../../../util/work.js";

/** A message with fewer entries costs less when it is encoded at once. */
export const MANY_ENTRIES = 32;
export const SLICE_BYTES = 64 * 1024;
const SLICE_ENTRIES = 256;

/** Produces the same bytes as `toBinary`. */
export function* encodeInSlices<D extends DescMessage>(
  schema: D,
  message: MessageShape<D>,
): Work<Uint8Array> {
  const { pieces, length } = yield* encodeInPieces(schema, message);
  const joined = Buffer.allocUnsafe(length);
  let end = 0;
  for (const piece of pieces) {
    joined.set(piece, end);
    end += piece.length;
    yield;
  }
  return joined;
}

/** Like `encodeInSlices`, for a response, which needs no contiguous copy. */
export function* encodeInPieces<D extends DescMessage>(schema: D, message: MessageShape<D>): Work<ByteChain> {
  return new ByteChain(yield* piecesOf(reflect(schema, message)));
}

/** Encodes a large response in slices, so that the server does not encode it in one step. It must not be changed afterwards. */
export function* preEncoded<D extends DescMessage>(
  schema: D,
  response: MessageShape<D>,
  entries: number,
): Work<MessageShape<D>> {
  if (entries < MANY_ENTRIES) return response;
  const encoded = yield* encodeInPieces(schema, response);
  return withEncoder(response, () => encoded);
}

/** Like `callUnary`, for a forwarded call whose response may be large. That is decoded in slices, and not encoded again. */
export async function forwardInSlices<I extends DescMessage, O extends DescMessage>(
  transport: Transport,
  method: DescMethodUnary<I, O>,
  request: MessageShape<I>,
  call: ForwardOptions,
  clock: Pick<Clock, "nowMs" | "soon">,
): Promise<MessageShape<O>> {
  // The empty message keeps all fields undecoded, as unknown ones.
  const undecoded = await callUnary(transport, { ...method, output: EmptySchema }, request, call);
  const encoded = toBinary(EmptySchema, undecoded);
  if (encoded.length <= SLICE_BYTES) return decodeMessage(method.output, encoded);
  return withEncoder(await runInTurns(decodeInSlices(method.output, encoded), clock), () => encoded);
}

/** Produces the same message as `fromBinary`, for bytes that `toBinary` has written. */
export function* decodeInSlices<D extends DescMessage>(schema: D, bytes: Uint8Array): Work<MessageShape<D>> {
  const message = create(schema);
  const reader = new BinaryReader(bytes);
  let decoded = 0;
  const decodeUpTo = (end: number): void => {
    mergeFromBinary(schema, message, bytes.subarray(decoded, end));
    decoded = end;
  };
  while (reader.pos < bytes.length) {
    const start = reader.pos;
    const [number, wireType] = reader.tag();
    const body = reader.skip(wireType);
    const field =
      body.length > SLICE_BYTES ? schema.fields.find((each) => each.number === number) : undefined;
    if (field?.message !== undefined) {
      decodeUpTo(start);
      const child = reflect(
        field.message,
        yield* decodeInSlices(field.message, new BinaryReader(body).bytes()),
      );
      if (field.fieldKind === "list") reflect(schema, message).get(field).add(child);
      else reflect(schema, message).set(field, child);
      decoded = reader.pos;
    } else if (reader.pos - decoded >= SLICE_BYTES) {
      decodeUpTo(reader.pos);
      yield;
    }
  }
  decodeUpTo(bytes.length);
  return message;
}

export function entriesOfResult({ entries, txn, etcdTxn }: KvResult): number {
  return (
    entries.length +
    (txn === undefined ? 0 : entriesOfOwnTxn(txn)) +
    (etcdTxn === undefined ? 0 : entriesOfTxn(etcdTxn))
  );
}

export function entriesOfOwnTxn({ results }: OwnTxnResponse): number {
  let count = 0;
  for (const { result } of results) {
    if (result.case === "range" || result.case === "deleteRange") count += result.value.entries.length;
  }
  return count;
}

export function entriesOfTxn({ responses }: TxnResponse): number {
  let count = 0;
  for (const { response } of responses) {
    if (response.case === "responseRange") count += response.value.kvs.length;
    else if (response.case === "responseDeleteRange") count += response.value.prevKvs.length;
    else if (response.case === "responseTxn") count += entriesOfTxn(response.value);
  }
  return count;
}

function* piecesOf(message: ReflectMessage): Work<Uint8Array[]> {
  const parts: Uint8Array[][] = [];
  for (const field of message.sortedFields) {
    if (!message.isSet(field)) continue;
    if (field.fieldKind === "message") parts.push(asField(field, yield* piecesOf(message.get(field))));
    else if (field.fieldKind === "list" && !field.packed) parts.push(yield* encodeList(message, field));
    else parts.push([encodeField(message, field)]);
  }
  return parts.flat();
}

function* encodeList(
  message: ReflectMessage,
  field: DescField & { readonly fieldKind: "list" },
): Work<Uint8Array[]> {
  const parts: Uint8Array[][] = [];
  const isFlat = field.message?.fields.every((each) => each.message === undefined) ?? true;
  let slice = [];
  let bytes = 0;
  for (const item of message.get(field)) {
    if (isFlat) {
      const plain = isReflectMessage(item) ? item.message : item;
      slice.push(plain);
      bytes += valueBytes(plain);
    } else if (isReflectMessage(item)) parts.push(asField(field, yield* piecesOf(item)));
    if (slice.length < SLICE_ENTRIES && bytes < SLICE_BYTES) continue;
    parts.push([encodeMessage(message.desc, { [field.localName]: slice })]);
    slice = [];
    bytes = 0;
    yield;
  }
  parts.push([encodeMessage(message.desc, { [field.localName]: slice })]);
  yield;
  return parts.flat();
}

function valueBytes(entry: unknown): number {
  return entry instanceof Object && "value" in entry && entry.value instanceof Uint8Array
    ? entry.value.length
    : 0;
}

function encodeField(message: ReflectMessage, field: DescField): Uint8Array {
  const only = reflect(message.desc);
  only.set(field, message.get(field));
  return toBinary(only.desc, only.message);
}

function asField({ number }: DescField, pieces: readonly Uint8Array[]): Uint8Array[] {
  const length = pieces.reduce((sum, piece) => sum + piece.length, 0);
  return [new BinaryWriter().tag(number, WireType.LengthDelimited).uint32(length).finish(), ...pieces];
}
