// How gRPC and Connect frame a unary call, binary and uncompressed, on an HTTP/2 stream of its own.

import { Code, ConnectError } from "@connectrpc/connect";
import {
  codeToHttpStatus,
  errorToJsonBytes,
  parseTimeout as parseConnectTimeout,
} from "@connectrpc/connect/protocol-connect";
import { parseTimeout as parseGrpcTimeout } from "@connectrpc/connect/protocol-grpc";
import { encodeHeaders, encodeTrailers } from "../http2/header-encoder.js";
import type { ServerStream } from "../http2/server-stream.js";
import { setGrpcStatus } from "../wire/grpc-message.js";
import { FRAME_PREFIX_BYTES, writeFramePrefix } from "../wire/message-frames.js";
import type { CallContext } from "./call-context.js";

export interface UnaryFraming {
  readonly protocol: "connect" | "grpc";
  readonly encodingHeader: string;
  readonly timeoutHeader: string;
  readonly parseTimeout: typeof parseGrpcTimeout;
  /** The one message in a request. */
  readonly unframe: (body: Buffer) => Uint8Array | ConnectError;
  readonly respond: (stream: ServerStream, context: CallContext, answer: Uint8Array | ConnectError) => void;
}

const CONNECT: UnaryFraming = {
  protocol: "connect",
  encodingHeader: "content-encoding",
  timeoutHeader: "connect-timeout-ms",
  parseTimeout: parseConnectTimeout,
  unframe: (body) => body,
  respond: respondByConnect,
};
const GRPC: UnaryFraming = {
  protocol: "grpc",
  encodingHeader: "grpc-encoding",
  timeoutHeader: "grpc-timeout",
  parseTimeout: parseGrpcTimeout,
  unframe: unframeGrpc,
  respond: respondByGrpc,
};

/** By content type. */
export const UNARY_FRAMINGS: ReadonlyMap<string, UnaryFraming> = new Map([
  ["application/proto", CONNECT],
  ["application/grpc", GRPC],
  ["application/grpc+proto", GRPC],
]);

function respondByConnect(
  stream: ServerStream,
  context: CallContext,
  answer: Uint8Array | ConnectError,
): void {
  const error = answer instanceof ConnectError ? answer : undefined;
  const body = answer instanceof ConnectError ? errorToJsonBytes(answer, undefined) : answer;
  // An error that a handler passes on has the headers of the answer that it came in.
  const given = [...(context.headersSet ?? []), ...(error?.metadata ?? [])];
  const headers = encodeHeaders(error === undefined ? 200 : codeToHttpStatus(error.code), [
    ...given.filter(([name]) => name !== "content-type" && name !== "content-length"),
    ...[...(context.trailersSet ?? [])].map(([name, value]) => [`trailer-${name}`, value] as const),
    ["content-type", error === undefined ? "application/proto" : "application/json"],
    ["content-length", String(body.length)],
  ]);
  stream.respond(headers);
  stream.end(body);
}

/** A request of one message, as gRPC frames it. */
function unframeGrpc(body: Buffer): Buffer | ConnectError {
  const isWhole = body.length >= FRAME_PREFIX_BYTES;
  const end = isWhole ? FRAME_PREFIX_BYTES + body.readUInt32BE(1) : 0;
  if (end === body.length && body[0] === 0) return body.subarray(FRAME_PREFIX_BYTES);
  // In connect-es's words.
  if (body.length === 0) {
    return new ConnectError("protocol error: missing input message for unary method", Code.Unimplemented);
  }
  if (!isWhole || end > body.length) {
    return new ConnectError("protocol error: incomplete envelope", Code.InvalidArgument);
  }
  if (body[0] !== 0) {
    return new ConnectError("received compressed envelope, but do not know how to decompress", Code.Internal);
  }
  return new ConnectError(
    "protocol error: received extra input message for unary method",
    Code.Unimplemented,
  );
}

const GRPC_TYPE = ["content-type", "application/grpc+proto"] as const;
const GRPC_HEADERS = encodeHeaders(200, [GRPC_TYPE]);
const GRPC_OK = ["grpc-status", "0"] as const;
const GRPC_TRAILERS = encodeTrailers([GRPC_OK]);

function respondByGrpc(
  stream: ServerStream,
  { headersSet, trailersSet }: CallContext,
  answer: Uint8Array | ConnectError,
): void {
  stream.respond(headersSet === undefined ? GRPC_HEADERS : encodeHeaders(200, [...headersSet, GRPC_TYPE]));
  if (answer instanceof ConnectError) {
    stream.end(undefined, encodeTrailers(setGrpcStatus(new Headers(trailersSet), answer)));
    return;
  }
  const frame = Buffer.allocUnsafe(FRAME_PREFIX_BYTES + answer.length);
  writeFramePrefix(frame, answer.length);
  frame.set(answer, FRAME_PREFIX_BYTES);
  stream.end(frame, trailersSet === undefined ? GRPC_TRAILERS : encodeTrailers([...trailersSet, GRPC_OK]));
}
