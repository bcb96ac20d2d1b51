// Decides which errors end a remote feed. It continues wherever a command of the same client may succeed later.

import { Code, ConnectError } from "@connectrpc/connect";
import { errorDetail } from "../../protocol/connect-errors.js";
import { systemClock } from "../../util/system-clock.js";
import type { DatabaseCalls } from "./database-calls.js";

/** These errors have no ErrorDetail, and proxies or an overloaded node use the same codes. */
const NOT_EXPOSED = /this node (does not expose|exposes the changes of no table)/;
const TOO_LARGE = /is larger than configured/;

/** The reasons with which a feed cannot continue on any node, at any time. */
const FINAL_REASONS: ReadonlySet<string | undefined> = new Set([
  "compacted",
  "otherCluster",
  "invalidArgument",
  "tooLarge",
]);

export class FeedFailures {
  /** Whether the current stream has had a response. */
  #isOpen = false;
  /** Whether a node has refused the caller in an open stream, and no stream has got further since. */
  #wasRefused = false;
  /** Since when nodes have responded that they do not have the group or the service. */
  #missingSinceMs: number | undefined;

  /** @param wasServed whether a node has given the feed its position. Until then, an error suggests a wrong option. */
  constructor(
    private readonly calls: Pick<DatabaseCalls, "deadlineMs" | "isClosed" | "reachesNode">,
    private wasServed: boolean,
  ) {}

  noteResponse(): void {
    if (this.#isOpen) this.#wasRefused = false;
    this.#isOpen = true;
    this.wasServed = true;
    this.#missingSinceMs = undefined;
  }

  /** Call this when a stream has failed. */
  async mayContinue(thrown: unknown, signal: AbortSignal | undefined): Promise<boolean> {
    const error = ConnectError.from(thrown);
    const reason = errorDetail(error)?.reason;
    const [wasOpen, missingSinceMs = systemClock.nowMs()] = [this.#isOpen, this.#missingSinceMs];
    this.#isOpen = false;
    this.#missingSinceMs = undefined;
    if (error.code === Code.Unavailable) return true;
    if (this.calls.isClosed || !this.wasServed || FINAL_REASONS.has(reason)) return false;
    if (NOT_EXPOSED.test(error.rawMessage) || TOO_LARGE.test(error.rawMessage)) return false;
    if (error.code === Code.Unauthenticated || error.code === Code.PermissionDenied) {
      // The token of an open stream may have been replaced by one that the client already has.
      const isFirstRefusal = wasOpen && !this.#wasRefused;
      this.#wasRefused = true;
      return isFirstRefusal;
    }
    // A proxy without a node responds with 404, as a node without the option `expose` does.
    const isMissing =
      reason === "unknownGroup" ||
      (error.code === Code.Unimplemented && (await this.calls.reachesNode(signal)));
    if (!isMissing) return true;
    // A node listens before it has opened its groups. But the group or the option may also be gone for good.
    this.#missingSinceMs = missingSinceMs;
    return systemClock.nowMs() - missingSinceMs < this.calls.deadlineMs;
  }
}
