// Calls that wait until this node has applied an index. The index may belong to a write that nobody has made yet, so a long wait is
// no sign of trouble: it does not keep a group awake, and does not count as a slow or failed read.

import type { LogIndex } from "../../core/types.js";
import type { Call, CallOptions } from "../calls/calls.js";
import type { NodeContext } from "../node-context.js";
import { tooManyWaiting } from "./request-errors.js";

export class IndexWaits {
  readonly #waiting = new Map<Call<void>, LogIndex>();

  constructor(
    private readonly context: Pick<NodeContext, "calls">,
    private readonly appliedIndex: () => LogIndex,
    private readonly maxPending: number,
  ) {}

  get isEmpty(): boolean {
    return this.#waiting.size === 0;
  }

  submit(index: LogIndex, callOptions: CallOptions): Promise<void> {
    if (index <= this.appliedIndex()) return Promise.resolve();
    if (this.#waiting.size >= this.maxPending) throw tooManyWaiting(this.#waiting.size, "reads with `after`");
    const call: Call<void> = this.context.calls.open("index", callOptions, {
      outcome: () => `the read waited for index ${index}, but only ${this.appliedIndex()} is applied here`,
      ended: () => this.#waiting.delete(call),
    });
    this.#waiting.set(call, index);
    return call.promise;
  }

  /** Resolves the calls whose index has been applied. */
  applied(): void {
    if (this.isEmpty) return;
    const applied = this.appliedIndex();
    for (const [call, index] of this.#waiting) if (index <= applied) call.resolve();
  }
}
