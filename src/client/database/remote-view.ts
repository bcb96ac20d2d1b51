// Opens the streams of one remote view, leaves those that fall silent, and decides which errors are final.

import { Code, ConnectError, createContextValues } from "@connectrpc/connect";
import { errorDetail } from "../../protocol/connect-errors.js";
import { HANDLER_FAILED } from "../../protocol/typed/errors.js";
import type { ViewSource } from "../../protocol/views/live-view.js";
import {
  type CopiedRow,
  rowsFromText,
  type StreamUpdate,
  VIEW_PROGRESS_MS,
} from "../../protocol/views/view-stream.js";
import type { LogIndex } from "../../raft/core/types.js";
import type { StateReadOptions } from "../../raft/routing/local-client.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { abortedWith } from "../../util/aborted-with.js";
import type { Clock } from "../../util/clock.js";
import { delay } from "../../util/delay.js";
import { NODE_AFFINITY, NodeAffinity } from "../cluster/node-affinity.js";
import { endsFeed, rowOf } from "../failure-table.js";
import type { Argument, DatabaseCalls } from "./database-calls.js";
import { callerError } from "./remote-errors.js";

/** Silence is counted in checks instead of time, so that a pause of this process is not blamed on the node. */
const CHECK_MS = 1_000;
const SILENT_CHECKS = (2 * VIEW_PROGRESS_MS) / CHECK_MS + 1;
const MAX_SILENT_CHECKS = 16 * SILENT_CHECKS;
/** A search tries each endpoint once. But a proxy may pick another node next time, and a new client has yet to learn the others. */
const SEARCHES = 12;
const SEARCH_PAUSE_MS = 50;
const NO_RESPONSE =
  "no node has responded: the nodes may be unreachable or lack a leader, an index may be unfinished, expose.authorize may be slow, a proxy may buffer the stream, or a browser may have six streams open over HTTP/1.1";

/** If a view has been open, these reasons come from a new release. Other nodes may still run the old one, or it may be rolled back. */
const RELEASE_FAULTS: ReadonlySet<string | undefined> = new Set(["invalidArgument", HANDLER_FAILED]);
const RELEASE_FAULT_MS = 60_000;
/** These reasons pass while nodes restart, but last if the view, its group or its cluster is gone. */
const ABSENCES: ReadonlySet<string> = new Set(["unimplemented", "unknownGroup", "notMember", "otherCluster"]);

export class RemoteViewSource implements ViewSource {
  readonly deadlineMs: number;
  readonly stopped: AbortSignal;
  readonly random = Math.random;
  readonly #affinity = new NodeAffinity();
  /** Undefined until a stream has responded. */
  #streamId: Uint8Array | undefined;
  /** It doubles while loads keep timing out, because a large row takes long on a slow link. */
  #maxSilentChecks = SILENT_CHECKS;
  /** When the current series of `ABSENCES` or `RELEASE_FAULTS` began, and how long it may last. */
  #absence: { readonly sinceMs: number; readonly limitMs: number } | undefined;

  constructor(
    private readonly calls: DatabaseCalls,
    private readonly request: { readonly name: string; readonly argument: Argument },
    readonly clock: Clock,
  ) {
    this.deadlineMs = calls.deadlineMs;
    this.stopped = calls.closed;
  }

  get problem(): ViewSource["problem"] {
    const { problem } = this.#affinity;
    if (problem === undefined) return this.#streamId === undefined ? { message: NO_RESPONSE } : undefined;
    const error = problem.cause && callerError(problem.cause, { isClosed: false });
    return { message: problem.message, ...(error instanceof RaftNodeError && { code: error.code }) };
  }

  async follow(
    receive: (update: StreamUpdate<CopiedRow>) => void,
    signal: AbortSignal,
    deadlineMs: number,
  ): Promise<void> {
    for (
      let search = 1;
      (await this.#read(receive, signal, deadlineMs, search < SEARCHES)) === "absent";
      search += 1
    )
      await delay(this.clock, SEARCH_PAUSE_MS, signal);
  }

  async sync(options: StateReadOptions): Promise<LogIndex | undefined> {
    return this.#streamId && this.calls.syncView(this.#streamId, this.#affinity, options);
  }

  /** Reads one stream. It resolves with `absent` if it has found no node with the view, and another search may follow. */
  async #read(
    receive: (update: StreamUpdate<CopiedRow>) => void,
    signal: AbortSignal,
    deadlineMs: number,
    maySearch: boolean,
  ): Promise<"ended" | "absent"> {
    const ending = abortedWith(signal);
    /** Undefined until the first response. */
    let tables: readonly string[] | undefined;
    let hasLoaded = false;
    let silentChecks = 0;
    // The transport may search for a node until its deadline. This limit need not grow, because the first response is small.
    const openingChecks = Math.min(Math.max(deadlineMs / CHECK_MS, SILENT_CHECKS), MAX_SILENT_CHECKS);
    // This timer also keeps the process alive, which the connections do not.
    const cancelChecks = this.clock.every(CHECK_MS, () => {
      silentChecks += 1;
      if (silentChecks < (tables === undefined ? openingChecks : this.#maxSilentChecks)) return;
      if (tables !== undefined && !hasLoaded)
        this.#maxSilentChecks = Math.min(2 * this.#maxSilentChecks, MAX_SILENT_CHECKS);
      this.#affinity.problem ??= {
        message: tables === undefined ? NO_RESPONSE : "the stream has fallen silent",
      };
      ending.abort();
    });
    try {
      const options = {
        signal: ending.signal,
        contextValues: createContextValues().set(NODE_AFFINITY, this.#affinity),
      };
      for await (const response of this.calls.service.view({ ...this.request, asText: true }, options)) {
        const { reset, index, isComplete } = response;
        if (tables === undefined) {
          tables = response.tables;
          this.#streamId = Uint8Array.from(response.streamId);
          this.#affinity.problem = undefined;
          this.#absence = undefined;
        }
        if (isComplete) {
          hasLoaded = true;
          this.#maxSilentChecks = SILENT_CHECKS;
        }
        silentChecks = 0;
        receive({ reset, tables, rows: rowsFromText(response.rowsText, tables), index, isComplete });
      }
    } catch (thrown) {
      if (ending.signal.aborted) return "ended";
      const error = ConnectError.from(thrown);
      const isLacking = rowOf(error).reason === "unimplemented";
      // With `Unavailable`, only some nodes lack the view, and the failure of another one explains more.
      if (!isLacking || error.code !== Code.Unavailable)
        this.#affinity.problem = { message: error.rawMessage, cause: error };
      if (maySearch && isLacking) return "absent";
      if (await this.#isFinal(error, tables !== undefined, ending.signal))
        throw callerError(error, { isClosed: false });
    } finally {
      cancelChecks();
      ending.abort();
    }
    return "ended";
  }

  async #isFinal(error: ConnectError, hasResponded: boolean, signal: AbortSignal): Promise<boolean> {
    const { reason } = rowOf(error);
    // The code alone proves nothing, because a rate limit or a garbled response has the same one.
    if (reason === "tooLarge" && endsFeed(error)) return true;
    // A stream keeps the credentials with which it was opened, and the next one may have newer ones.
    if (hasResponded) return false;
    // The transport has tried every node. Before the first response, a lasting error suggests a wrong option.
    if (this.#streamId === undefined && error.code !== Code.Unavailable) return true;
    // With `Unavailable`, `expose.authorize` says that it cannot decide now.
    if (reason === "unauthenticated" || (reason === "permissionDenied" && error.code !== Code.Unavailable))
      return true;
    const isReleaseFault = RELEASE_FAULTS.has(errorDetail(error)?.reason);
    // With `Unavailable`, a node that is down may have the view. A proxy without a node responds with 404, as an older node does.
    const isAbsent =
      (ABSENCES.has(reason) || isReleaseFault) &&
      error.code !== Code.Unavailable &&
      (reason !== "unimplemented" || (await this.calls.reachesNode(signal)));
    const nowMs = this.clock.nowMs();
    const { sinceMs = nowMs, limitMs: earlierMs = this.deadlineMs } = this.#absence ?? {};
    const limitMs = Math.max(earlierMs, isReleaseFault ? RELEASE_FAULT_MS : 0);
    this.#absence = isAbsent ? { sinceMs, limitMs } : undefined;
    return isAbsent && nowMs - sinceMs >= limitMs;
  }
}
