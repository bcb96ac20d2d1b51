// Remembers the node that serves a client's renewals of leases. A probe before each renewal would double its cost, and could wait
// behind the client's commands.

import { systemClock } from "../../util/system-clock.js";

/** After this long without a successful renewal, the next one looks for a better node. */
const SILENCE_MS = 1_000;
/** After a change of leader, a follower forwards renewals for at most this long. */
const MAX_AGE_MS = 60_000;

export class RenewalRoute {
  #node: { readonly endpoint: string; readonly sinceMs: number } | undefined;
  #waitingSinceMs: number | undefined;

  /** Notes the start of a renewal, and returns its node unless probes must select one. */
  begin(): string | undefined {
    const nowMs = systemClock.nowMs();
    this.#waitingSinceMs ??= nowMs;
    const isOld = this.#node !== undefined && nowMs - this.#node.sinceMs >= MAX_AGE_MS;
    if (isOld || nowMs - this.#waitingSinceMs >= SILENCE_MS) this.#node = undefined;
    return this.#node?.endpoint;
  }

  track(endpoint: string, response: Promise<unknown>): void {
    response.then(
      () => {
        this.#waitingSinceMs = undefined;
        this.#node ??= { endpoint, sinceMs: systemClock.nowMs() };
      },
      () => {
        if (this.#node?.endpoint === endpoint) this.#node = undefined;
      },
    );
  }
}
