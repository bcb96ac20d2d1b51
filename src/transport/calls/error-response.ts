// The answer to a call that has no handler to give one, in the words of whatever protocol the call speaks.

import { Code, ConnectError } from "@connectrpc/connect";
import {
  codeToHttpStatus,
  endStreamFlag,
  endStreamToJson,
  errorToJsonBytes,
} from "@connectrpc/connect/protocol-connect";
import { setGrpcStatus } from "../wire/grpc-message.js";
import { FRAME_PREFIX_BYTES, writeFramePrefix } from "../wire/message-frames.js";

export interface ErrorResponse {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array;
}

const NOTHING = new Uint8Array(0);

/** gRPC clients need a status for an unknown method. The Connect protocol specifies HTTP 404. */
export function isGrpc(contentType: string | undefined): boolean {
  return contentType?.startsWith("application/grpc") === true;
}

export function unknownMethod(path: string): ConnectError {
  return new ConnectError(`unknown method ${path.slice(0, 200)}`, Code.Unimplemented);
}

/** @param contentType of the request */
export function errorResponse(error: ConnectError, contentType: string | undefined): ErrorResponse {
  if (contentType?.startsWith("application/grpc") === true) {
    // Where there is no body, both kinds of gRPC have their status among the headers.
    const status = Object.fromEntries(setGrpcStatus(new Headers(), error));
    return { status: 200, headers: { "content-type": contentType, ...status }, body: NOTHING };
  }
  if (contentType?.startsWith("application/connect+") === true) {
    const json = Buffer.from(JSON.stringify(endStreamToJson(new Headers(), error, undefined)));
    const body = Buffer.alloc(FRAME_PREFIX_BYTES + json.length);
    writeFramePrefix(body, json.length, endStreamFlag);
    body.set(json, FRAME_PREFIX_BYTES);
    return { status: 200, headers: { "content-type": contentType }, body };
  }
  return {
    status: codeToHttpStatus(error.code ?? Code.Unknown),
    headers: { "content-type": "application/json" },
    body: errorToJsonBytes(error, undefined),
  };
}
