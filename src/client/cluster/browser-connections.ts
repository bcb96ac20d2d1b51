// A browser has six HTTP/1.1 connections to an address, for all of its tabs. When streams occupy them, it holds further requests
// back without an error, and a page cannot count the streams of other tabs.

import { errorDetail } from "../../protocol/connect-errors.js";
import type { AttemptFailure } from "../error.js";

const ALL_CONNECTIONS_BUSY =
  "the node may be frozen or busy, or this browser's tabs may have six feeds, views or streams open at that address, " +
  "which block all other requests over HTTP/1.1: in that case, close some, or use HTTP/2. " +
  "Behind a load balancer, give each node its own endpoint, so that the client can avoid a frozen one";

/**
 * Adds that cause to the message of an attempt that got neither a response nor a network error.
 * @param awaitsProbe whether the attempt was not sent, because the node's probe is still in flight
 */
export function withConnectionLimit(failure: AttemptFailure, awaitsProbe: boolean): AttemptFailure {
  const hasTimedOut = failure.reason === "deadlineExceeded" && errorDetail(failure.cause) === undefined;
  return awaitsProbe || hasTimedOut
    ? { ...failure, message: `${failure.message}; ${ALL_CONNECTIONS_BUSY}` }
    : failure;
}
