// A browser resends a request by itself when its connection breaks, and the page sees only the second response. So a refusal does
// not prove that the first copy had no effect.

import type { AttemptFailure } from "../error.js";

/** How Connect reports a response that is not its own, such as a proxy's 404. */
const PLAIN_HTTP_ERROR = /\bHTTP \d{3}\b/;

/**
 * Whether a node may have accepted an earlier copy of the request that got this refusal. That is so unless the refusal is about the
 * request itself: its input, its credentials or its name.
 */
export function mayFollowAcceptedCopy({ reason, message, isTransient }: AttemptFailure): boolean {
  if (reason === "unimplemented") return PLAIN_HTTP_ERROR.test(message);
  return isTransient || reason === "sessionExpired";
}
