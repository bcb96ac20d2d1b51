// Converts a caller's timeout for connect-es, which passes it to a timer and into a header unchecked.

import { MAX_DELAY_MS } from "../../util/system-clock.js";

/** Returns whole milliseconds. A timeout that no timer can hold, such as 30 days or `Infinity`, becomes none, as it does on a server. */
export function connectTimeout(timeoutMs: number | undefined): number | undefined {
  return timeoutMs !== undefined && timeoutMs <= MAX_DELAY_MS ? Math.ceil(timeoutMs) : undefined;
}
