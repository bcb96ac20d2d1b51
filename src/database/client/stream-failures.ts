// Decides which errors end a remote feed or view. Both open another stream after errors that may pass, such as a node's restart.

import { Code, type ConnectError } from "@connectrpc/connect";
import { isResponse } from "../../client/cluster/failures.js";
import { endsFeed, rowOf } from "../../client/failure-table.js";
import { HANDLER_FAILED } from "../../protocol/command-errors.js";
import { errorDetail } from "../../protocol/connect-errors.js";
import { systemClock } from "../../util/system-clock.js";
import type { DatabaseCalls } from "./database-calls.js";

type Reader = "feed" | "view";

/**
 * How long a reader keeps opening streams that fail in this way.
 * - `once`: an open stream is replaced, because it keeps its credentials, and the next one may have newer ones.
 * - `deadline`: for the client's `deadlineMs`.
 * - `rollback`: for at least `ROLLBACK_MS`, because the error comes from a new release.
 */
type Retry = "never" | "once" | "deadline" | "rollback" | "always";

interface Rule extends Partial<Readonly<Record<Reader, Retry>>> {
  readonly matches: (error: ConnectError) => boolean;
}

const ROLLBACK_MS = 60_000;

/** The first matching rule with an entry for the reader applies. Any other error is always retried. */
const RULES: readonly Rule[] = [
  // A node that is down may be able to serve the stream, or `expose.authorize` cannot decide now.
  { matches: ({ code }) => code === Code.Unavailable, feed: "always", view: "always" },
  // A feed cannot skip a change, whereas a view loads again.
  { matches: endsFeed, feed: "never" },
  // The code alone proves nothing, because a rate limit or a garbled response has the same one.
  { matches: (error) => rowOf(error).reason === "tooLarge" && endsFeed(error), view: "never" },
  { matches: hasReason("unauthenticated", "permissionDenied"), feed: "once", view: "once" },
  { matches: statesReason("invalidArgument", HANDLER_FAILED), view: "rollback" },
  // These pass while nodes restart, but last if the node was removed, or the name, the group or the cluster is gone.
  { matches: statesReason("unknownGroup", "notMember"), feed: "deadline", view: "deadline" },
  { matches: hasReason("unimplemented", "unknownGroup", "otherCluster"), view: "deadline" },
  { matches: ({ code }) => code === Code.Unimplemented, feed: "deadline" },
  // The error is the client's own, such as that of an interceptor.
  { matches: (error) => !isResponse(error), feed: "deadline" },
];

/** Matches by the ErrorDetail, or by the code if there is none. */
function hasReason(...reasons: readonly string[]): Rule["matches"] {
  return (error) => reasons.includes(rowOf(error).reason);
}

/** Matches only by the ErrorDetail, which no proxy sends. */
function statesReason(...reasons: readonly string[]): Rule["matches"] {
  return (error) => reasons.includes(errorDetail(error)?.reason ?? "");
}

export class StreamFailures {
  /** Whether a node has refused the token, and no stream has had more than its first response since. */
  #wasRefused = false;
  /** When the current series of possibly permanent failures began, and how long it may last. */
  #series: { readonly sinceMs: number; readonly limitMs: number } | undefined;

  /** @param wasServed whether a node has responded to this reader. Until then, an error suggests a wrong option. */
  constructor(
    private readonly reader: Reader,
    private readonly calls: Pick<DatabaseCalls, "deadlineMs" | "isClosed" | "reachesNode">,
    private wasServed = false,
  ) {}

  noteResponse(isFirstOfStream: boolean): void {
    if (!isFirstOfStream) this.#wasRefused = false;
    this.wasServed = true;
    this.#series = undefined;
  }

  /**
   * Records the failure of a stream, and returns whether the reader should open another.
   * @param wasOpen whether the stream has had a response
   */
  async mayContinue(
    error: ConnectError,
    wasOpen: boolean,
    signal: AbortSignal | undefined,
  ): Promise<boolean> {
    const { reader, calls } = this;
    const { sinceMs = systemClock.nowMs(), limitMs = calls.deadlineMs } = this.#series ?? {};
    this.#series = undefined;
    if (error.code !== Code.Unavailable && (calls.isClosed || !this.wasServed)) return false;
    const retry = RULES.find((rule) => reader in rule && rule.matches(error))?.[reader] ?? "always";
    if (retry === "never") return false;
    // Nodes end the stream of a view whenever it must be authorized again, so only a refused opening counts.
    if (retry === "always" || (reader === "view" && wasOpen)) return true;
    if (retry === "once") {
      const isFirstRefusal = wasOpen && !this.#wasRefused;
      this.#wasRefused = true;
      return isFirstRefusal;
    }
    // A proxy without a node responds with 404, as a node without the option `expose` does.
    if (error.code === Code.Unimplemented && !(await calls.reachesNode(signal))) return true;
    this.#series = { sinceMs, limitMs: Math.max(limitMs, retry === "rollback" ? ROLLBACK_MS : 0) };
    return systemClock.nowMs() - sinceMs < this.#series.limitMs;
  }
}
