// Encodes the outcome of a gRPC call as trailers. Clients in Python, C++ and Java accept 8 KiB of them by default. Beyond that, they
// report another code than the error's, so a large error loses the end of its message, and then its details and metadata.

import { ConnectError, type Interceptor } from "@connectrpc/connect";
import { setTrailerStatus } from "@connectrpc/connect/protocol-grpc";
import { mapStreamErrors } from "../../util/stream-errors.js";
import { ownMetadata, withOriginOf, withOwnMetadata } from "../wire/error-metadata.js";

/** Returns the trailers of an error. */
type Encode = (error: ConnectError) => Headers;

/** This leaves 1 KiB for the headers of a response that has only trailers. */
const MAX_STATUS_BYTES = 7 * 1024;
/** What details and metadata must leave for the message. */
const MIN_MESSAGE_BYTES = 1024;
/** The overhead that RFC 9113 adds to the size of each field. */
const FIELD_BYTES = 32;
/** No more details or headers than this can fit, and each attempt encodes all that are kept. */
const MAX_PARTS = 200;
const CUT_MARK = " [cut to fit gRPC's trailers]";

/** Returns a handler's trailers with the status of its call. Those of an error fit the limit. */
export function statusTrailers(trailers: Headers | undefined, error: ConnectError | undefined): Headers {
  const whole = wholeStatusTrailers(trailers, error);
  if (error === undefined || bytesOf(whole) <= MAX_STATUS_BYTES) return whole;
  const metadata = new Headers([...ownMetadata(error), ...(trailers ?? [])]);
  const encode: Encode = (part) => encodeStatus(new Headers(), part);
  return encode(shortened(copyOf(error, { metadata }), encode));
}

/** Like `statusTrailers`, without the limit. gRPC-Web sends its trailers in the body. */
export function wholeStatusTrailers(trailers: Headers | undefined, error: ConnectError | undefined): Headers {
  const target = new Headers(trailers);
  if (error === undefined) return setTrailerStatus(target, undefined);
  return encodeStatus(target, wellFormed(withOwnMetadata(error)));
}

/** Returns an error that the handlers of connect-es can send in response to a request with these headers. */
export function errorForConnect(thrown: unknown, requestHeader: Headers): unknown {
  if (!(thrown instanceof ConnectError)) return thrown;
  const error = wellFormed(thrown);
  const isLimited = /^application\/grpc(?!-web)/i.test(requestHeader.get("content-type") ?? "");
  const encode: Encode = (part) => setTrailerStatus(new Headers(), part);
  const fits = !isLimited || bytesOf(encode(error)) <= MAX_STATUS_BYTES;
  // Newer versions of connect-es withhold the metadata of an error that came from another service.
  return withOriginOf(thrown, fits ? error : shortened(error, encode));
}

/** Applies `errorForConnect` to the errors of a route. It must be the outermost interceptor. */
export const fitGrpcErrors: Interceptor = (next) => async (request) => {
  const sendable = (thrown: unknown): unknown => errorForConnect(thrown, request.header);
  try {
    const response = await next(request);
    return response.stream
      ? { ...response, message: mapStreamErrors(() => response.message, sendable) }
      : response;
  } catch (thrown) {
    throw sendable(thrown);
  }
};

function encodeStatus(target: Headers, error: ConnectError): Headers {
  setTrailerStatus(target, error);
  // connect-es escapes the message as for a URL. grpc-js decodes only what the specification escapes, and would show the rest.
  target.set("grpc-message", escapeMessage(error.rawMessage));
  return target;
}

function escapeMessage(message: string): string {
  return message.replace(/[^ -$&-~]+/gu, (run) =>
    Buffer.from(run, "utf8").toString("hex").toUpperCase().replace(/../g, "%$&"),
  );
}

/** connect-es throws if a message has half of a surrogate pair, as one that was cut in the middle of an emoji does. */
function wellFormed(error: ConnectError): ConnectError {
  return error.rawMessage.isWellFormed() ? error : copyOf(error, {});
}

/** Programs act on details, so those come first, in their order. The message gets the room that is left. */
function shortened(error: ConnectError, encode: Encode): ConnectError {
  let kept = new ConnectError("", error.code);
  const keepIfFits = (more: ConnectError): void => {
    if (bytesOf(encode(more)) <= MAX_STATUS_BYTES - MIN_MESSAGE_BYTES) kept = more;
  };
  for (const detail of error.details.slice(0, MAX_PARTS))
    keepIfFits(copyOf(kept, { details: [...kept.details, detail] }));
  for (const field of [...error.metadata].slice(0, MAX_PARTS))
    keepIfFits(copyOf(kept, { metadata: new Headers([...kept.metadata, field]) }));

  const cutAt = (length: number): ConnectError =>
    copyOf(kept, { rawMessage: error.rawMessage.slice(0, length) + CUT_MARK });
  let length = 0;
  for (let step = 4_096; step >= 1; step /= 2)
    if (bytesOf(encode(cutAt(length + step))) <= MAX_STATUS_BYTES) length += step;
  return cutAt(length);
}

/** The message of the copy is well formed. */
function copyOf(
  error: ConnectError,
  changes: Partial<Pick<ConnectError, "rawMessage" | "metadata" | "details">>,
): ConnectError {
  const { rawMessage = error.rawMessage, metadata = error.metadata, details = error.details } = changes;
  return Object.assign(new ConnectError(rawMessage.toWellFormed(), error.code, metadata), { details });
}

function bytesOf(fields: Headers): number {
  let bytes = 0;
  for (const [name, value] of fields) bytes += name.length + value.length + FIELD_BYTES;
  return bytes;
}
