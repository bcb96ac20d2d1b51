// An async iterator over the commands that changed the state. It reads from the node's history, so a slow consumer buffers nothing.

import { ChangesCompacted } from "../../protocol/command-errors.js";
import type { LogIndex } from "../../raft/core/types.js";
import { invalid } from "../../raft/runtime/errors.js";
import { quarantined } from "../../raft/runtime/requests/request-errors.js";
import type { Cancel } from "../../util/clock.js";
import { Lane } from "../../util/lane.js";
import { nextTurn, rejectLater } from "../../util/next-turn.js";
import { checkedSignal, onAbortOf } from "../../util/shared-signal.js";
import { shown } from "../../util/shown.js";
import type { Row } from "../engine/changes.js";
import type { AppliedCommand } from "../feed/change-history.js";
import type { OpenFeed } from "../feed/open-feeds.js";
import {
  type Change,
  type ChangesOptions,
  checkedPosition,
  checkedTables,
  checkUntil,
} from "../protocol/typed/changes.js";
import type { EngineBinding } from "../sending/engine-binding.js";
import type { ReplicaServices } from "../sending/replica-port.js";
import type { TypedStateMachine } from "../typed-state-machine.js";

export type { Change, ChangesOptions };

const DONE = { done: true, value: undefined } as const;
/** Feeds that wake together all pass the check of the budget before the first consumer runs, so only a few may. */
const MAX_WOKEN_AT_ONCE = 8;

/** It is not a generator, because `return` must also end a `next` that is waiting. */
export class ChangeFeed implements AsyncIterableIterator<Change> {
  readonly #progress: { -readonly [Key in keyof OpenFeed]: OpenFeed[Key] };
  /** The number of calls of `next` that have not returned. */
  #calls = 0;
  /** The position at which the feed was opened, until it has been compared with the history. */
  #unverified: { readonly now: number | undefined } | undefined;
  /** The leader's commit index, which includes every change that any node has yielded. */
  #committed: LogIndex | undefined;
  #isDone = false;
  #stopWatching: Cancel | undefined;
  #waiting: (() => void)[] = [];
  #place: "none" | "awaited" | "granted" = "none";
  /** Defined while the feed consumes the batch that has woken it. */
  #wokenAtMs: number | undefined;
  readonly #lane: Lane;
  readonly #commands: Lane;
  readonly #tables: readonly string[] | undefined;
  readonly #until: LogIndex | undefined;
  readonly #signal: AbortSignal | undefined;

  /** @param stopped is aborted with an error when the node stops */
  constructor(
    private readonly stateMachine: TypedStateMachine,
    private readonly binding: EngineBinding,
    private readonly port: Pick<ReplicaServices, "node" | "clock" | "wasRecovered">,
    private readonly stopped: AbortSignal,
    options: ChangesOptions,
  ) {
    const { after = stateMachine.appliedIndex, until, signal } = options;
    this.#tables = checkedTables(options);
    const { database } = stateMachine;
    if (this.#tables && !database)
      throw invalid("the option tables of changes needs a machine from defineDatabase");
    const unknown = database && this.#tables?.find((name) => !database.schema.tables.has(name));
    if (unknown !== undefined)
      throw invalid(`tables has ${shown(unknown)}, which this release does not declare`);
    const { index, now } = checkedPosition(after);
    checkUntil(until);
    this.#progress = { after: index, isAsking: false, isDelayed: false, onChange: this.#onChange };
    this.#until = until;
    this.#lane = Lane.of(stateMachine.clock, "feeds");
    this.#commands = Lane.of(stateMachine.clock, "commands");
    // Without a recovery, a bare index that the log has not reached is in the future.
    if (now !== undefined || port.wasRecovered?.() === true) this.#unverified = { now };
    this.#signal = checkedSignal(signal, invalid);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async next(): Promise<IteratorResult<Change, undefined>> {
    const progress = this.#progress;
    this.#calls += 1;
    progress.isAsking = true;
    try {
      while (!this.#isDone && this.#signal?.aborted !== true) {
        if (this.port.node.isQuarantined === true) throw quarantined("readDropped");
        this.#stopWatching ??= this.#watch();
        if (this.#unverified !== undefined) this.#requireSameHistory(this.#unverified.now);
        const applied = this.stateMachine.history.next(progress.after);
        if (this.#endsBefore(applied)) return this.return();
        if (applied === undefined) {
          this.stopped.throwIfAborted();
          progress.isDelayed = false;
        } else if (this.#mayYield()) {
          progress.after = applied.index;
          const value = this.#selectedIn(this.binding.decodeChange(this.stateMachine.machine, applied));
          if (value === undefined) continue;
          return { done: false, value };
        }
        this.#pause();
        await new Promise<void>((resolve) => this.#waiting.push(resolve));
      }
    } catch (error) {
      this.#end();
      return rejectLater(this.port.clock, error);
    } finally {
      this.#calls -= 1;
      progress.isAsking = this.#calls > 0;
    }
    if (this.#signal?.aborted === true) await nextTurn(this.port.clock);
    return DONE;
  }

  async return(): Promise<IteratorResult<Change, undefined>> {
    this.#end();
    return DONE;
  }

  /** A change of `previous` has no rows, but may have written any table, so it is kept. */
  #selectedIn(change: Change & { readonly rows?: readonly Row[] }): typeof change | undefined {
    const tables = this.#tables;
    if (tables === undefined || change.rows === undefined) return change;
    const rows = change.rows.filter(({ table }) => tables.includes(table));
    return rows.length === 0 ? undefined : { ...change, rows };
  }

  /** The entry at `until` need not be a change, so the applied index can end the feed too. */
  #endsBefore(next: AppliedCommand | undefined): boolean {
    return this.#until !== undefined && (next?.index ?? this.stateMachine.appliedIndex + 1n) > this.#until;
  }

  /** A cluster that was rebuilt or recovered uses indexes again, but at other times. @throws ChangesCompacted */
  #requireSameHistory(now: number | undefined): void {
    const { history, appliedIndex } = this.stateMachine;
    const { after } = this.#progress;
    if (after > appliedIndex && after <= (this.#committed ?? after)) {
      if (this.#committed === undefined) this.#askLeader();
      return;
    }
    const found = now !== undefined && after > history.compactedIndex ? history.next(after - 1n) : "unknown";
    if (after > appliedIndex || (found !== "unknown" && (found?.index !== after || found.now !== now))) {
      const problem = "the change belongs to another cluster, or was lost";
      throw new ChangesCompacted(after, history.compactedIndex, problem);
    }
    this.#unverified = undefined;
  }

  /** Either this node lags, or its group has never reached the index. Without a leader, the next applied entry asks again. */
  #askLeader(): void {
    this.port.node.readIndex().then(
      (committed) => {
        this.#committed = committed;
        this.#wake();
      },
      () => {},
    );
  }

  #watch(): Cancel {
    const cancels = [this.stateMachine.feeds.add(this.#progress), onAbortOf(this.stopped, this.#wake)];
    if (this.#signal !== undefined) cancels.push(onAbortOf(this.#signal, () => this.#end()));
    return () => {
      for (const cancel of cancels) cancel();
    };
  }

  /** If it returns false, the feed is woken when its lane has time. */
  #mayYield(): boolean {
    const { clock } = this.stateMachine;
    // A woken feed consumes its batch before the next one is applied, so it keeps up with any rate of commands.
    if (this.#wokenAtMs !== undefined && clock.nowMs() - this.#wokenAtMs < this.#commands.sliceMs)
      return true;
    const mayContinue = this.#place === "granted" || (this.#place === "none" && this.#lane.enter());
    if (mayContinue) this.#place = "none";
    else this.#awaitLane();
    return mayContinue;
  }

  /** A woken feed spends the budget for applying, which bounds the sum over all groups. */
  #pause(): void {
    const { clock } = this.stateMachine;
    if (this.#wokenAtMs !== undefined) this.#commands.charge(clock.nowMs() - this.#wokenAtMs);
    this.#wokenAtMs = undefined;
    if (this.#place === "granted") this.#place = "none";
  }

  #awaitLane(): void {
    if (this.#place === "awaited") return;
    this.#place = "awaited";
    this.#progress.isDelayed = true;
    void this.#lane.runLater(() => {
      this.#place = "granted";
      this.#wake();
    });
  }

  readonly #onChange = (): void => {
    if (this.#waiting.length === 0 || this.#place === "awaited") return;
    if (this.stateMachine.feeds.size > MAX_WOKEN_AT_ONCE) {
      this.#awaitLane();
      return;
    }
    this.#wokenAtMs = this.stateMachine.clock.nowMs();
    this.#wake();
  };

  readonly #wake = (): void => {
    for (const resolve of this.#waiting.splice(0)) resolve();
  };

  #end(): void {
    if (!this.#isDone) this.#stopWatching?.();
    this.#isDone = true;
    this.#wake();
  }
}
