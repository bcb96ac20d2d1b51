// The id that identifies a call in the logs of every node that handled it.

import { randomBytes } from "node:crypto";
import type { HandlerContext } from "@connectrpc/connect";
import { lazyContextOf } from "./lazy-call-context.js";

export const REQUEST_ID_HEADER = "x-request-id";

const VALID_ID = /^[!-~]{1,128}$/;

/** Returns the client's request id, or undefined if it sent none or one that is unsafe to log. */
export function givenRequestId(context: HandlerContext): string | undefined {
  if (lazyContextOf(context)?.hasRequestHeader(REQUEST_ID_HEADER) === false) return undefined;
  return requestIdIn(context.requestHeader);
}

export function requestIdIn(headers: Headers): string | undefined {
  const id = headers.get(REQUEST_ID_HEADER);
  return id !== null && VALID_ID.test(id) ? id : undefined;
}

export function newRequestId(): string {
  return randomBytes(8).toString("hex");
}
