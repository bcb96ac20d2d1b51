// Keeps a copy current. It has one rule for every interruption: open a new stream, which loads again behind the old copy.

import { plainOptions } from "../../../raft/core/plain-options.js";
import type { LogIndex } from "../../../raft/core/types.js";
import type { StateReadOptions } from "../../../raft/routing/local-client.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import type { RaftNodeErrorCode } from "../../../raft/runtime/outcomes.js";
import { abortedWith } from "../../../util/aborted-with.js";
import { type Backoff, backoffMs, fullBackoffMs } from "../../../util/backoff.js";
import type { Cancel, Clock } from "../../../util/clock.js";
import { delay } from "../../../util/delay.js";
import { interruptible } from "../../../util/interruptible.js";
import { nextTurn, rejectingLater } from "../../../util/next-turn.js";
import { onAbortOf } from "../../../util/shared-signal.js";
import { shown } from "../../../util/shown.js";
import { toError } from "../../../util/thrown.js";
import { snapshotStore } from "./snapshot-store.js";
import { Backlog, ViewCopy } from "./view-copy.js";
import { checkedOptions } from "./view-options.js";
import { type CopiedRow, type StreamUpdate, VIEW_PROGRESS_MS } from "./view-stream.js";
import type { View, ViewDifference, ViewOptions, ViewStore } from "./view-types.js";

/** The streams of one view, from a replica or over the network. */
export interface ViewSource {
  readonly clock: Clock;
  readonly deadlineMs: number;
  /** Aborts with the final error when the node stops or the client is closed. */
  readonly stopped: AbortSignal;
  /** Why the last attempt to open or to read a stream has failed, and the code that a query would then have. */
  readonly problem: { readonly message: string; readonly code?: RaftNodeErrorCode } | undefined;
  random(): number;
  warn(message: string): void;
  /** Reads one stream until it ends or the signal aborts. It rejects if another stream would not help. */
  follow(
    receive: (update: StreamUpdate<CopiedRow>) => void,
    signal: AbortSignal,
    deadlineMs: number,
  ): Promise<void>;
  /** Asks the current stream for an update, and returns the index that it must reach. Returns undefined if that is worth a retry. */
  sync(options: StateReadOptions): Promise<LogIndex | undefined>;
}

const DEFAULT_MAX_BYTES = 256 * 1024 * 1024;
/** How often the opening gets a new deadline, because a load that had made progress was interrupted. */
const MAX_EXTENSIONS = 5;
const REOPENING: Backoff = { firstMs: 200, longestMs: 4_000 };
/** A proxy may pass the request of `sync` to another node than that of the stream, so it is repeated. */
const REMINDING: Backoff = { firstMs: 50, longestMs: 1_000 };

/**
 * Returns the store through which a user interface follows a view, as in React's `useSyncExternalStore`. Each view has one store.
 * @throws TypeError if the argument is not a view
 */
export function viewStore<Tables>(view: View<Tables>): ViewStore<Tables>;
export function viewStore(view: unknown): ViewStore<unknown> {
  if (view instanceof LiveView) return LiveView.storeOf(view);
  throw new TypeError(
    `viewStore needs a view, as in viewStore(await db.views.NAME()), but got ${shown(view)}`,
  );
}

export class LiveView implements View {
  readonly #copy: ViewCopy;
  readonly #name: string;
  readonly #source: ViewSource;
  /** Aborts when the view is closed or has failed. */
  readonly #ending: AbortController;
  #failure: Error | undefined;
  #tables: View["tables"] | undefined;
  /** The current stream, once the copy has had a complete update from it. The signal aborts when the stream ends. */
  #stream: AbortSignal | undefined;
  #isLoading = false;
  /** Whether the latest load has received any rows. */
  #hasLoadedRows = false;
  /** They are called after each complete update, when a load begins, and when a stream or the view ends. */
  readonly #listeners = new Set<() => void>();
  #store: ViewStore | undefined;

  /** Resolves once the copy is complete. */
  static async open(name: string, source: ViewSource, given: ViewOptions = {}): Promise<View> {
    const options = checkedOptions(given, ["signal", "deadlineMs", "maxBytes"]);
    const { signal, deadlineMs = source.deadlineMs } = options;
    source.stopped.throwIfAborted();
    const view = new LiveView(name, source, options);
    view.#follow(deadlineMs).catch((error: unknown) => view.#fail(toError(error)));
    await view.#firstLoad(deadlineMs);
    if (view.#tables === undefined) view.#fail(view.#timeout("open", deadlineMs, source.problem?.code));
    view.#requireOpen(signal);
    // A program that waits without a limit for the opening must still hear of a later outage.
    view.#warnOfOutages(Number.isFinite(deadlineMs) ? deadlineMs : source.deadlineMs);
    return view;
  }

  static storeOf(view: LiveView): ViewStore {
    view.#store ??= snapshotStore({
      copy: view.#copy,
      status: () => ({ tables: view.#tables ?? {}, isConnected: view.isConnected, error: view.#failure }),
      listen: (listener) => view.#listeners.add(listener),
      warn: (problem) => view.#warn(problem),
    });
    return view.#store;
  }

  private constructor(
    name: string,
    source: ViewSource,
    { signal, maxBytes = DEFAULT_MAX_BYTES }: ViewOptions,
  ) {
    this.#name = name;
    this.#source = source;
    this.#copy = new ViewCopy(name, maxBytes);
    this.#ending = abortedWith(signal);
    // The stream and the loops must hear of the end first.
    onAbortOf(this.#ending.signal, () => void Promise.resolve().then(() => this.#notify()));
  }

  /** Vue wraps no object with a tag of its own in a proxy, behind which private fields would throw. */
  get [Symbol.toStringTag](): string {
    return "View";
  }

  get tables(): View["tables"] {
    this.#requireIntact();
    return this.#tables ?? {};
  }

  get index(): LogIndex {
    return this.#copy.index;
  }

  get isConnected(): boolean {
    return this.#stream?.aborted === false && !this.#isLoading;
  }

  sync(options: StateReadOptions = {}): Promise<void> {
    return rejectingLater(this.#source.clock, this.#sync(options));
  }

  async #sync(options: StateReadOptions): Promise<void> {
    const { clock } = this.#source;
    const { signal, deadlineMs = this.#source.deadlineMs } = checkedOptions(options);
    const endMs = clock.nowMs() + deadlineMs;
    const call = abortedWith(signal, this.#ending.signal);
    const cancelTimer = clock.after(deadlineMs, () => call.abort());
    try {
      while (await this.#until(() => this.#stream?.aborted === false, call.signal)) {
        // An index says nothing about a later stream, which may come from a restored cluster.
        const attempt = abortedWith(call.signal, this.#stream);
        const isCurrent = await this.#catchUp(plainOptions(options), endMs, attempt.signal).finally(() =>
          attempt.abort(),
        );
        if (isCurrent) return;
      }
    } finally {
      cancelTimer();
      call.abort();
    }
    this.#requireOpen(signal);
    throw this.#timeout("catch up", deadlineMs);
  }

  close(): void {
    this.#ending.abort();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  [Symbol.asyncIterator](): AsyncIterableIterator<ViewDifference> {
    const left = new AbortController();
    return interruptible(this.#differences(left.signal), () => left.abort());
  }

  async *#differences(left: AbortSignal): AsyncGenerator<ViewDifference> {
    const copy = this.#copy;
    const backlog = new Backlog();
    const loop = abortedWith(left, this.#ending.signal);
    copy.observers.add(backlog);
    try {
      if (!loop.signal.aborted) yield { rows: copy.allRows(), index: copy.index };
      while (await this.#until(() => !backlog.isEmpty, loop.signal))
        if (!backlog.isEmpty) yield { rows: backlog.take(), index: copy.index };
      if (!left.aborted) this.#requireIntact();
    } finally {
      copy.observers.delete(backlog);
      loop.abort();
      if (!left.aborted) await nextTurn(this.#source.clock);
    }
  }

  /** Resolves when the copy is complete, the view has ended, or no load has begun in time. */
  async #firstLoad(deadlineMs: number): Promise<void> {
    const { clock } = this.#source;
    const ended = this.#ending.signal;
    const isComplete = (): boolean => this.#tables !== undefined;
    let endMs = clock.nowMs() + deadlineMs;
    let extensions = 0;
    while (
      await this.#until(() => isComplete() || this.#isLoading, ended, Math.max(0, endMs - clock.nowMs()))
    ) {
      // A load may take as long as its size requires.
      await this.#until(() => isComplete() || !this.#isLoading, ended);
      if (isComplete()) return;
      if (!this.#hasLoadedRows || extensions === MAX_EXTENSIONS) continue;
      // The pause before the next stream must not use up a short deadline.
      endMs = clock.nowMs() + fullBackoffMs(REOPENING, extensions) + deadlineMs;
      extensions += 1;
    }
  }

  async #follow(firstDeadlineMs: number): Promise<void> {
    const source = this.#source;
    const ended = this.#ending.signal;
    const { clock, stopped } = source;
    if (!ended.aborted)
      onAbortOf(
        ended,
        onAbortOf(stopped, () => this.#fail(stopped.reason)),
      );
    for (let failures = 0; !ended.aborted; failures += 1) {
      const stream = abortedWith(ended);
      const startedMs = clock.nowMs();
      const deadlineMs = this.#tables === undefined ? firstDeadlineMs : source.deadlineMs;
      await source.follow((update) => this.#receive(update, stream.signal), stream.signal, deadlineMs);
      stream.abort();
      this.#isLoading = false;
      this.#notify();
      // Streams that end right after their load must not keep the nodes loading.
      if (this.#stream === stream.signal && clock.nowMs() - startedMs > VIEW_PROGRESS_MS) failures = 0;
      await delay(
        clock,
        backoffMs(REOPENING, failures, () => source.random()),
        ended,
      );
    }
  }

  #receive(update: StreamUpdate<CopiedRow>, stream: AbortSignal): void {
    if (stream.aborted) return;
    try {
      this.#copy.apply(update);
    } catch (error) {
      this.#fail(toError(error));
    }
    this.#isLoading ||= update.reset;
    if (update.reset) this.#hasLoadedRows = false;
    this.#hasLoadedRows ||= update.rows.length > 0;
    if (update.isComplete) this.#connect(stream);
    if (update.isComplete || update.reset) this.#notify();
  }

  #connect(stream: AbortSignal): void {
    if (this.#isLoading) {
      // A table stays, without rows, if a new release no longer selects it.
      const tables = [...this.#copy.tables.keys()].map((name) => [
        name,
        this.#copy.table(name, () => this.#requireIntact()),
      ]);
      this.#tables = Object.freeze({ ...Object.fromEntries(tables), ...this.#tables });
    }
    this.#stream = stream;
    this.#isLoading = false;
  }

  #warnOfOutages(afterMs: number): void {
    let cancelTimer: Cancel | undefined;
    const warn = (): void => {
      const cause = this.#isLoading ? "it is still loading" : this.#source.problem?.message;
      this.#warn(
        `has been disconnected for ${afterMs} ms, and keeps trying: ${cause ?? "its stream has ended"}`,
      );
    };
    const check = (): void => {
      if (this.isConnected || this.#ending.signal.aborted) {
        cancelTimer?.();
        cancelTimer = undefined;
      } else cancelTimer ??= this.#source.clock.after(afterMs, warn);
    };
    this.#listeners.add(check);
    check();
  }

  #warn(problem: string): void {
    this.#source.warn(`view ${this.#name} ${problem}`);
  }

  /** Resolves with true when the current stream has delivered what `sync` needs, and with false when the signal aborts. */
  async #catchUp(options: StateReadOptions, endMs: number, signal: AbortSignal): Promise<boolean> {
    let target: LogIndex | undefined;
    const isReached = (): boolean => target !== undefined && this.index >= target;
    for (let round = 0; !signal.aborted; round += 1) {
      const deadlineMs = Math.max(1, endMs - this.#source.clock.nowMs());
      // A reminder needs no leader, so it also reaches a follower that refuses to forward.
      const level: StateReadOptions = target === undefined ? options : { consistency: "serializable" };
      const index = await this.#source
        .sync({ ...level, signal, deadlineMs })
        .catch((error: unknown) => (signal.aborted ? undefined : Promise.reject(error)));
      target ??= index;
      if (await this.#until(isReached, signal, fullBackoffMs(REMINDING, round))) return true;
    }
    return false;
  }

  /** Resolves with true when the condition holds, and with false when the signal aborts or the time has passed. */
  #until(condition: () => boolean, signal: AbortSignal, limitMs?: number): boolean | Promise<boolean> {
    if (signal.aborted || condition()) return !signal.aborted;
    return new Promise((resolve) => {
      const end = (holds: boolean): void => {
        this.#listeners.delete(listener);
        unlink();
        cancelTimer?.();
        resolve(holds);
      };
      const listener = (): void => void (condition() && end(true));
      const unlink = onAbortOf(signal, () => end(false));
      const cancelTimer =
        limitMs === undefined ? undefined : this.#source.clock.after(limitMs, () => end(false));
      this.#listeners.add(listener);
    });
  }

  #notify(): void {
    for (const listener of this.#listeners) listener();
  }

  #fail(error: Error): void {
    if (!this.#ending.signal.aborted) this.#failure = error;
    this.close();
  }

  #requireIntact(): void {
    if (this.#failure !== undefined) throw this.#failure;
  }

  #requireOpen(signal: AbortSignal | undefined): void {
    this.#requireIntact();
    if (signal?.aborted !== true && !this.#ending.signal.aborted) return;
    const problem = signal?.aborted === true ? "the call was cancelled" : `view ${this.#name} was closed`;
    throw new RaftNodeError("aborted", problem, { cause: signal?.reason, outcome: "notApplied" });
  }

  #timeout(action: string, deadlineMs: number, code: RaftNodeErrorCode = "deadlineExceeded"): RaftNodeError {
    const { problem } = this.#source;
    const message = `view ${this.#name} did not ${action} within ${deadlineMs} ms${problem === undefined ? "" : `: ${problem.message}`}`;
    return new RaftNodeError(code, message, { outcome: "notApplied" });
  }
}
