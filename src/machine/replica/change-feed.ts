// An async iterator over the commands that changed the state. It reads from the node's history, so a slow consumer buffers nothing.

import type { LogIndex } from "../../core/types.js";
import { RaftNodeError } from "../../node/errors.js";
import type { Cancel } from "../../node/ports.js";
import type { RaftNode } from "../../node/raft-node.js";
import { quarantined } from "../../node/requests/request-errors.js";
import { onAbortOf } from "../../util/shared-signal.js";
import type { AppliedCommand } from "../change-history.js";
import { outcomeText } from "../entry-format.js";
import type { Machine } from "../machine.js";
import { decodeValue } from "../plain-data.js";
import type { TypedStateMachine } from "../typed-state-machine.js";

/** A command that was applied, as `Change<typeof machine>`. Rejected and repeated commands change nothing, and do not appear. */
export type Change<M extends Machine = Machine> = {
  [Name in keyof M["types"]["commands"]]: {
    /** The log index, which is the same on every node. Pass it as `after` to resume. */
    readonly index: LogIndex;
    /** The value of `context.now` in the handler. */
    readonly now: number;
    /** The name of the command. Comparing it narrows the types of `input` and `result`. */
    readonly command: Name;
    readonly input: M["types"]["commands"][Name]["parsedInput"];
    readonly result: M["types"]["commands"][Name]["result"];
  };
}[keyof M["types"]["commands"]];

/** Options of `replica.changes`. */
export interface ChangesOptions {
  /** Starts with the first change after this index. Default: this node's applied index at the time of the call. */
  readonly after?: LogIndex | undefined;
  /** Ends the iteration without an error. */
  readonly signal?: AbortSignal | undefined;
}

const DONE = { done: true, value: undefined } as const;

/** It is not a generator, because `return` must also end a `next` that is waiting. */
export class ChangeFeed implements AsyncIterableIterator<Change> {
  #after: LogIndex;
  #isDone = false;
  #stopWatching: Cancel | undefined;
  #waiting: (() => void)[] = [];
  readonly #signal: AbortSignal | undefined;

  /** @param stopped is aborted with an error when the node stops */
  constructor(
    private readonly stateMachine: TypedStateMachine,
    private readonly node: Partial<Pick<RaftNode, "isQuarantined">>,
    private readonly stopped: AbortSignal,
    { after = stateMachine.appliedIndex, signal }: ChangesOptions,
  ) {
    if (typeof after !== "bigint" || after < 0n) {
      throw new RaftNodeError(
        "invalidArgument",
        `after must be a log index such as 12n, but is ${String(after)}`,
      );
    }
    this.#after = after;
    this.#signal = signal;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async next(): Promise<IteratorResult<Change, undefined>> {
    try {
      while (!this.#isDone && this.#signal?.aborted !== true) {
        if (this.node.isQuarantined === true) throw quarantined("readDropped");
        this.#stopWatching ??= this.#watch();
        const applied = this.stateMachine.history.next(this.#after);
        if (applied !== undefined) {
          this.#after = applied.index;
          return { done: false, value: this.#decode(applied) };
        }
        this.stopped.throwIfAborted();
        await new Promise<void>((resolve) => this.#waiting.push(resolve));
      }
    } catch (error) {
      this.#end();
      throw error;
    }
    return DONE;
  }

  async return(): Promise<IteratorResult<Change, undefined>> {
    this.#end();
    return DONE;
  }

  #watch(): Cancel {
    const cancels = [this.stateMachine.history.watch(this.#wake), onAbortOf(this.stopped, this.#wake)];
    if (this.#signal !== undefined) cancels.push(onAbortOf(this.#signal, () => this.#end()));
    return () => {
      for (const cancel of cancels) cancel();
    };
  }

  readonly #wake = (): void => {
    for (const resolve of this.#waiting.splice(0)) resolve();
  };

  #end(): void {
    if (!this.#isDone) this.#stopWatching?.();
    this.#isDone = true;
    this.#wake();
  }

  #decode({ index, now, data, outcome }: AppliedCommand): Change {
    const { name = "", input } = this.stateMachine.machine.decodeCommand(data) ?? {};
    return { index, now, command: name, input, result: decodeValue(outcomeText(outcome).slice(1)) };
  }
}
