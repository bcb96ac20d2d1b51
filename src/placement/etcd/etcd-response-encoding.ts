// Encodes large responses in slices before they are returned. Otherwise the server would encode them at once, which blocks the
// event loop for seconds. Protobuf merges concatenated encodings, so the entries can simply follow the other fields.

import { toBinary } from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import {
  type RangeResponse,
  RangeResponseSchema,
  type ResponseOp,
  ResponseOpSchema,
  type TxnResponse,
  TxnResponseSchema,
} from "../../gen/etcd/rpc_pb.js";
import { withEncoder } from "../../rpc/protocols/shared-encoding.js";
import { encodeRangeEntries } from "../kv/commands/kv-wire.js";
import type { Work } from "../kv/kv-work.js";

type Pieces = Uint8Array[];

const SLICE_ENTRIES = 512;
const SLICE_BYTES = 1024 * 1024;

/** The response must not be changed afterwards. */
export function* withEncodedRange(response: RangeResponse): Work<RangeResponse> {
  const pieces = yield* encodeRange(response);
  return withEncoder(response, () => Buffer.concat(pieces));
}

/** The response must not be changed afterwards. */
export function* withEncodedTxn(response: TxnResponse): Work<TxnResponse> {
  const pieces = yield* encodeTxn(response);
  return withEncoder(response, () => Buffer.concat(pieces));
}

function* encodeRange(response: RangeResponse): Work<Pieces> {
  const { kvs } = response;
  const pieces: Pieces = [toBinary(RangeResponseSchema, { ...response, kvs: [] })];
  let from = 0;
  let bytes = 0;
  for (const [at, { key, value }] of kvs.entries()) {
    bytes += key.length + value.length;
    if (at + 1 < kvs.length && at + 1 - from < SLICE_ENTRIES && bytes < SLICE_BYTES) continue;
    pieces.push(encodeRangeEntries(kvs.slice(from, at + 1)));
    from = at + 1;
    bytes = 0;
    yield;
  }
  return pieces;
}

function* encodeTxn(response: TxnResponse): Work<Pieces> {
  const pieces: Pieces = [toBinary(TxnResponseSchema, { ...response, responses: [] })];
  for (const operation of response.responses) {
    pieces.push(...asField(TxnResponseSchema.field.responses.number, yield* encodeOperation(operation)));
  }
  return pieces;
}

function* encodeOperation(operation: ResponseOp): Work<Pieces> {
  const { response } = operation;
  const { responseRange, responseTxn } = ResponseOpSchema.field;
  if (response.case === "responseRange")
    return asField(responseRange.number, yield* encodeRange(response.value));
  if (response.case === "responseTxn") return asField(responseTxn.number, yield* encodeTxn(response.value));
  return [toBinary(ResponseOpSchema, operation)];
}

function asField(number: number, pieces: Pieces): Pieces {
  const length = pieces.reduce((sum, piece) => sum + piece.length, 0);
  return [new BinaryWriter().tag(number, WireType.LengthDelimited).uint32(length).finish(), ...pieces];
}
