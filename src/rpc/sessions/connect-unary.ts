// Makes a unary call in the binary Connect protocol, on a stream of its own. The client of connect-es spends more on its signals,
// generators and errors than the stream costs, so only its checks of the response are used.

import type { DescMessage, DescMethodUnary, MessageShape } from "@bufbuild/protobuf";
import { appendHeaders, Code, ConnectError, type UnaryResponse } from "@connectrpc/connect";
import {
  errorFromJsonBytes,
  requestHeader,
  validateResponseWithCompression,
} from "@connectrpc/connect/protocol-connect";
import { decodeMessage } from "../../util/protobuf/codec.js";
import { onAbortOf } from "../../util/shared-signal.js";
import { messageOf } from "../../util/thrown.js";
import { describeExcess } from "../failure-detail.js";
import { connectTimeout } from "../wire/timeout.js";
import {
  forEachField,
  HttpCall,
  type HttpCallSource,
  type HttpResponse,
  type ResponseHead,
} from "./http-call.js";

export interface UnaryTarget extends HttpCallSource {
  readonly readMaxBytes: number;
  readonly writeMaxBytes?: number;
}

export interface EncodedCall {
  readonly body: Uint8Array;
  /** The names are in lower case. */
  readonly headers: Readonly<Record<string, string>>;
  /** Undefined or 0 means no deadline. */
  readonly timeoutMs: number | undefined;
  readonly signal: AbortSignal | undefined;
}

/** A unary response carries its trailers as headers with this prefix. */
const TRAILER_PREFIX = "trailer-";

/** They are created on first use, because `Headers` loads all of `fetch`. */
let protocolHeaders: Readonly<Record<string, string>> | undefined;

/** @throws ConnectError, with the codes and messages of connect-es */
export async function connectUnary<I extends DescMessage, O extends DescMessage>(
  target: UnaryTarget,
  method: DescMethodUnary<I, O>,
  { body, headers, timeoutMs, signal }: EncodedCall,
): Promise<UnaryResponse<I, O>> {
  if (signal?.aborted === true) throw ConnectError.from(signal.reason, Code.Canceled);
  const { readMaxBytes, writeMaxBytes = Number.POSITIVE_INFINITY } = target;
  if (body.length > writeMaxBytes) throw tooLarge("writeMaxBytes", writeMaxBytes, body.length);
  const limitMs = timeoutMs !== undefined && timeoutMs > 0 ? connectTimeout(timeoutMs) : undefined;
  const path = `/${method.parent.typeName}/${method.name}`;
  const call = new HttpCall(target, { method: "POST", path, headers: headersOf(headers, limitMs), body });
  const unlink = signal && onAbortOf(signal, () => call.end(signal.reason));
  const expire = (): void => call.end("the operation timed out", Code.DeadlineExceeded);
  const timer = limitMs === undefined ? undefined : setTimeout(expire, limitMs);
  try {
    const response = await call.response();
    const { header, trailer } = headersAndTrailers(response.head);
    const status = response.head[":status"] ?? 0;
    const { unaryError } = validateResponseWithCompression("unary", [], true, status, header);
    const bytes = await readBody(response, readMaxBytes);
    if (unaryError !== undefined) throw errorFromJsonBytes(bytes, appendHeaders(header, trailer), unaryError);
    const message = decodeResponse(method.output, bytes);
    return { stream: false, service: method.parent, method, header, trailer, message };
  } finally {
    clearTimeout(timer);
    unlink?.();
    if (!call.isOver) call.end("the call has ended");
  }
}

function headersOf(own: EncodedCall["headers"], timeoutMs: number | undefined): Record<string, string> {
  protocolHeaders ??= Object.fromEntries(requestHeader("unary", true, undefined, undefined, true));
  const headers: Record<string, string> = Object.assign({}, own, protocolHeaders);
  if (own["user-agent"] !== undefined) headers["user-agent"] = own["user-agent"];
  if (timeoutMs !== undefined) headers["connect-timeout-ms"] = String(timeoutMs);
  // The body is never compressed.
  delete headers["content-encoding"];
  return headers;
}

function headersAndTrailers(head: ResponseHead): Pick<UnaryResponse, "header" | "trailer"> {
  const header = new Headers();
  const trailer = new Headers();
  forEachField(head, (name, value) => {
    if (name.startsWith(TRAILER_PREFIX)) trailer.append(name.slice(TRAILER_PREFIX.length), value);
    else header.append(name, value);
  });
  return { header, trailer };
}

/** The result has a buffer of its own, because the message's fields are views of it. */
async function readBody({ head, body }: HttpResponse, maxBytes: number): Promise<Uint8Array> {
  const promised = Number(head["content-length"]);
  if (promised > maxBytes) throw tooLarge("readMaxBytes", maxBytes, promised);
  const pieces: Uint8Array[] = [];
  let length = 0;
  for await (const piece of body) {
    length += piece.length;
    if (length > maxBytes) throw tooLarge("readMaxBytes", maxBytes);
    pieces.push(piece);
  }
  if (length < promised)
    throw new ConnectError(
      `protocol error: promised ${promised} bytes, received ${length}`,
      Code.InvalidArgument,
    );
  const bytes = new Uint8Array(length);
  let at = 0;
  for (const piece of pieces) {
    bytes.set(piece, at);
    at += piece.length;
  }
  return bytes;
}

function decodeResponse<O extends DescMessage>(schema: O, bytes: Uint8Array): MessageShape<O> {
  try {
    return decodeMessage(schema, bytes);
  } catch (error) {
    throw new ConnectError(`parse binary: ${messageOf(error)}`, Code.Internal);
  }
}

/** It has no detail, because one would show that the other side has refused the call. */
function tooLarge(...size: Parameters<typeof describeExcess>): ConnectError {
  return new ConnectError(describeExcess(...size), Code.ResourceExhausted);
}
