// Asks `expose.authorize` again while a view or a feed is open, so that a stream does not outlive its reader's permission.

import { RaftNodeError } from "../../../raft/runtime/errors.js";
import type { Cancel, Clock } from "../../../util/clock.js";

/** Together with the time that the hook gets, this is less than a minute. */
const INTERVAL_MS = 50_000;
const DEADLINE_MS = 9_000;

/**
 * @param isAllowed resolves with whether the hook still allows the same selection
 * @param end gets a retryable error, because the stream has the headers of its opening, and the client may have newer credentials
 */
export function recheck(
  clock: Clock,
  kind: "view" | "feed",
  isAllowed: () => Promise<boolean>,
  end: (error: RaftNodeError) => void,
): Cancel {
  const refuse = (): void =>
    end(
      new RaftNodeError(
        "readDropped",
        `expose.authorize no longer allows this selection: open the ${kind} again`,
      ),
    );
  return clock.every(INTERVAL_MS, () => {
    const cancelTimer = clock.after(DEADLINE_MS, refuse);
    isAllowed()
      .finally(cancelTimer)
      .then((isStillAllowed) => isStillAllowed || refuse(), refuse);
  });
}
