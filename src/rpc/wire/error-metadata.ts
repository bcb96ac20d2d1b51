// Selects the metadata that a response may take from an error. A client's error holds all headers of the response that it came in, so a
// handler that lets it pass would send another service's cookies and framing.

import { ConnectError } from "@connectrpc/connect";

/** The headers that HTTP and the RPC protocols set themselves. Those of a connection are also illegal in HTTP/2. */
const PROTOCOL_HEADERS: readonly RegExp[] = [
  /^(content-(type|length|encoding)|accept-encoding|date|host|trailer|user-agent)$/,
  /^(connection|keep-alive|proxy-connection|te|transfer-encoding|upgrade)$/,
  /^connect-(content-encoding|accept-encoding|timeout-ms|protocol-version)$/,
  /^grpc-(encoding|accept-encoding|timeout|status|message|status-details-bin)$/,
];

/** Returns none of the metadata of an error that a client has received, and the application's own headers of any other. */
export function ownMetadata(error: ConnectError): Headers {
  if (wasReceived(error)) return new Headers();
  const isOwn = (name: string): boolean => !PROTOCOL_HEADERS.some((pattern) => pattern.test(name));
  return new Headers([...error.metadata].filter(([name]) => isOwn(name)));
}

/** Returns the error with only its `ownMetadata`. One without metadata, such as a refusal under overload, costs no copy. */
export function withOwnMetadata(error: ConnectError): ConnectError {
  if ([...error.metadata].length === 0) return error;
  const copy = new ConnectError(error.rawMessage, error.code, ownMetadata(error), undefined, error.cause);
  copy.details = error.details;
  return copy;
}

/** Returns a client's rewording of an error, which counts as received if the original does. */
export function withOriginOf(original: ConnectError, copy: ConnectError): ConnectError {
  return Reflect.get(original, "isWireError") === true ? Object.assign(copy, { isWireError: true }) : copy;
}

/** Whether a client of Connect has read the error from a response. */
export function wasReceived(error: ConnectError): boolean {
  if (Reflect.get(error, "isWireError") === true) return true;
  // Connect does not mark a plain HTTP error, and its older versions mark none. These headers reveal a response.
  return error.metadata.has("content-type") || error.metadata.has("grpc-status");
}
