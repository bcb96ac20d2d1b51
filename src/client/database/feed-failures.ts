// Decides which errors end a remote feed. The feed continues after errors that may pass, such as a node's restart.

import { Code, ConnectError } from "@connectrpc/connect";
import { errorDetail } from "../../protocol/connect-errors.js";
import { systemClock } from "../../util/system-clock.js";
import { isResponse } from "../cluster/failures.js";
import { endsFeed, rowOf } from "../failure-table.js";
import type { DatabaseCalls } from "./database-calls.js";

/** A node fails with these reasons briefly while it starts, but for good if it was removed or its group was deleted. */
const NO_REPLICA: ReadonlySet<string | undefined> = new Set(["unknownGroup", "notMember"]);

export class FeedFailures {
  /** Whether the current stream has had a response. */
  #isOpen = false;
  /** Whether a node has refused the token, and no stream has had more than its first response since. */
  #wasRefused = false;
  /** When the current series of possibly permanent failures began. The feed gives up once it has lasted for `deadlineMs`. */
  #stuckSinceMs: number | undefined;

  /** @param wasServed whether a node has given the feed its position. Until then, an error suggests a wrong option. */
  constructor(
    private readonly calls: Pick<DatabaseCalls, "deadlineMs" | "isClosed" | "reachesNode">,
    private wasServed: boolean,
  ) {}

  noteResponse(): void {
    if (this.#isOpen) this.#wasRefused = false;
    this.#isOpen = true;
    this.wasServed = true;
    this.#stuckSinceMs = undefined;
  }

  /** Records the failure of a stream, and returns whether the feed should open another. */
  async mayContinue(thrown: unknown, signal: AbortSignal | undefined): Promise<boolean> {
    const error = ConnectError.from(thrown);
    const wasOpen = this.#isOpen;
    const stuckSinceMs = this.#stuckSinceMs ?? systemClock.nowMs();
    this.#isOpen = false;
    this.#stuckSinceMs = undefined;
    if (error.code === Code.Unavailable) return true;
    if (this.calls.isClosed || !this.wasServed || endsFeed(error)) return false;
    const { reason } = rowOf(error);
    if (reason === "unauthenticated" || reason === "permissionDenied") {
      // A stream keeps the token with which it was opened. The client may have a newer one by now, so it tries once more.
      const isFirstRefusal = wasOpen && !this.#wasRefused;
      this.#wasRefused = true;
      return isFirstRefusal;
    }
    const mayLast =
      NO_REPLICA.has(errorDetail(error)?.reason) ||
      // The error is the client's own, such as that of an interceptor.
      !isResponse(error) ||
      // A proxy without a node responds with 404, as a node without the option `expose` does.
      (error.code === Code.Unimplemented && (await this.calls.reachesNode(signal)));
    if (!mayLast) return true;
    this.#stuckSinceMs = stuckSinceMs;
    return systemClock.nowMs() - stuckSinceMs < this.calls.deadlineMs;
  }
}
