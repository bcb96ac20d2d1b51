// Opens the streams of one remote view, and records why it has none.

import { Code, ConnectError, createContextValues } from "@connectrpc/connect";
import { NODE_AFFINITY, NodeAffinity } from "../../client/cluster/node-affinity.js";
import { rowOf } from "../../client/failure-table.js";
import { emitWarning } from "../../client/warn-once.js";
import type { LogIndex } from "../../raft/core/types.js";
import type { StateReadOptions } from "../../raft/routing/local-client.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { abortedWith } from "../../util/aborted-with.js";
import type { Clock } from "../../util/clock.js";
import { delay } from "../../util/delay.js";
import type { ViewSource } from "../protocol/views/live-view.js";
import {
  type CopiedRow,
  rowsFromText,
  type StreamUpdate,
  VIEW_PROGRESS_MS,
} from "../protocol/views/view-stream.js";
import type { Argument, DatabaseCalls } from "./database-calls.js";
import { callerError } from "./remote-errors.js";
import { CHECK_MS, SilenceWatch } from "./silence-watch.js";
import { StreamFailures } from "./stream-failures.js";

const SILENCE_MS = 2 * VIEW_PROGRESS_MS + CHECK_MS;
const MAX_SILENCE_MS = 16 * SILENCE_MS;
/** A search tries each endpoint once. But a proxy may pick another node next time, and a new client has yet to learn the others. */
const SEARCHES = 12;
const SEARCH_PAUSE_MS = 50;
const NO_RESPONSE =
  "no node has responded: the nodes may be unreachable or lack a leader, an index may be unfinished, expose.authorize may be slow, a proxy may buffer the stream, or a browser may have six streams open over HTTP/1.1";

export class RemoteViewSource implements ViewSource {
  readonly deadlineMs: number;
  readonly stopped: AbortSignal;
  readonly random = Math.random;
  readonly warn = emitWarning;
  readonly #affinity = new NodeAffinity();
  /** Undefined until a stream has responded. */
  #streamId: Uint8Array | undefined;
  readonly #failures: StreamFailures;
  readonly #silence: SilenceWatch;

  constructor(
    private readonly calls: DatabaseCalls,
    private readonly request: { readonly name: string; readonly argument: Argument },
    readonly clock: Clock,
  ) {
    this.deadlineMs = calls.deadlineMs;
    this.stopped = calls.closed;
    this.#failures = new StreamFailures("view", calls);
    this.#silence = new SilenceWatch(clock, { firstMs: SILENCE_MS, longestMs: MAX_SILENCE_MS });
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
    const abandon = (): void => {
      if (tables !== undefined && !hasLoaded) this.#silence.doubleLimit();
      this.#affinity.problem ??= {
        message: tables === undefined ? NO_RESPONSE : "the stream has fallen silent",
      };
      ending.abort();
    };
    // The transport may search for a node until its deadline. This limit need not grow, because the first response is small.
    this.#silence.start(abandon, Math.min(Math.max(deadlineMs, SILENCE_MS), MAX_SILENCE_MS));
    try {
      const options = {
        signal: ending.signal,
        contextValues: createContextValues().set(NODE_AFFINITY, this.#affinity),
      };
      for await (const response of this.calls.service.view({ ...this.request, asText: true }, options)) {
        const { reset, index, isComplete } = response;
        this.#failures.noteResponse(tables === undefined);
        if (tables === undefined) {
          tables = response.tables;
          this.#streamId = Uint8Array.from(response.streamId);
          this.#affinity.problem = undefined;
        }
        hasLoaded ||= isComplete;
        this.#silence.noteResponse(isComplete);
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
      if (!(await this.#failures.mayContinue(error, tables !== undefined, ending.signal)))
        throw callerError(error, { isClosed: false });
    } finally {
      this.#silence.stop();
      ending.abort();
    }
    return "ended";
  }
}
