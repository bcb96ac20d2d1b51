// Opens the streams of one remote view, leaves those that fall silent, and decides which errors are final.

import { Code, ConnectError, createContextValues } from "@connectrpc/connect";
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
import { abortedWith } from "../../util/aborted-with.js";
import type { Clock } from "../../util/clock.js";
import { NODE_AFFINITY, NodeAffinity } from "../cluster/node-affinity.js";
import { rowOf } from "../failure-table.js";
import type { Argument, DatabaseCalls } from "./database-calls.js";
import { callerError } from "./remote-errors.js";

/** Silence is counted in checks instead of time, so that a pause of this process is not blamed on the node. */
const CHECK_MS = 1_000;
const SILENT_CHECKS = (2 * VIEW_PROGRESS_MS) / CHECK_MS + 1;
const MAX_SILENT_CHECKS = 16 * SILENT_CHECKS;
const NO_RESPONSE =
  "no node has responded: the nodes may be unreachable or lack a leader, an index may be unfinished, or a proxy may buffer the stream";

/** Every node would refuse an opening for these reasons again. */
const REFUSALS: ReadonlySet<string> = new Set([
  "unauthenticated",
  "permissionDenied",
  "invalidArgument",
  HANDLER_FAILED,
]);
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
  /** When the current series of `ABSENCES` began. */
  #absentSinceMs: number | undefined;

  constructor(
    private readonly calls: DatabaseCalls,
    private readonly request: { readonly name: string; readonly argument: Argument },
    readonly clock: Clock,
  ) {
    this.deadlineMs = calls.deadlineMs;
    this.stopped = calls.closed;
  }

  get problem(): string | undefined {
    return this.#affinity.problem ?? (this.#streamId === undefined ? NO_RESPONSE : undefined);
  }

  async follow(receive: (update: StreamUpdate<CopiedRow>) => void, signal: AbortSignal): Promise<void> {
    const ending = abortedWith(signal);
    /** Undefined until the first response. */
    let tables: readonly string[] | undefined;
    let hasLoaded = false;
    // The transport may search for a node until its deadline.
    let silentChecks = -Math.min(this.deadlineMs / CHECK_MS, SILENT_CHECKS);
    // This timer also keeps the process alive, which the connections do not.
    const cancelChecks = this.clock.every(CHECK_MS, () => {
      silentChecks += 1;
      if (silentChecks < this.#maxSilentChecks) return;
      if (!hasLoaded) this.#maxSilentChecks = Math.min(2 * this.#maxSilentChecks, MAX_SILENT_CHECKS);
      this.#affinity.problem ??= tables === undefined ? NO_RESPONSE : "the stream has fallen silent";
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
          [tables, this.#streamId] = [response.tables, Uint8Array.from(response.streamId)];
          [this.#affinity.problem, this.#absentSinceMs] = [undefined, undefined];
        }
        if (isComplete) [hasLoaded, this.#maxSilentChecks] = [true, SILENT_CHECKS];
        silentChecks = 0;
        receive({ reset, tables, rows: rowsFromText(response.rowsText, tables), index, isComplete });
      }
    } catch (thrown) {
      if (ending.signal.aborted) return;
      const error = ConnectError.from(thrown);
      if (await this.#isFinal(error, tables !== undefined, ending.signal))
        throw callerError(error, { isClosed: false });
      this.#affinity.problem = error.rawMessage;
    } finally {
      cancelChecks();
      ending.abort();
    }
  }

  async sync(options: StateReadOptions): Promise<LogIndex | undefined> {
    return this.#streamId && this.calls.syncView(this.#streamId, this.#affinity, options);
  }

  async #isFinal(error: ConnectError, hasResponded: boolean, signal: AbortSignal): Promise<boolean> {
    const { reason } = rowOf(error);
    if (reason === "tooLarge") return true;
    // A stream keeps the credentials with which it was opened, and the next one may have newer ones.
    if (hasResponded) return false;
    // The transport has tried every node. Before the first response, a lasting error suggests a wrong option.
    if (REFUSALS.has(reason) || (this.#streamId === undefined && error.code !== Code.Unavailable))
      return true;
    // With `Unavailable`, a node that is down may have the view. A proxy without a node responds with 404, as an older node does.
    const isAbsent =
      ABSENCES.has(reason) &&
      error.code !== Code.Unavailable &&
      (reason !== "unimplemented" || (await this.calls.reachesNode(signal)));
    const nowMs = this.clock.nowMs();
    this.#absentSinceMs = isAbsent ? (this.#absentSinceMs ?? nowMs) : undefined;
    return this.#absentSinceMs !== undefined && nowMs - this.#absentSinceMs >= this.deadlineMs;
  }
}
