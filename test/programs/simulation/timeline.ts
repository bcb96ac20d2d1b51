// The starts and ends of calls in time order, as a doubly linked list. Calls are removed from it, and restored in reverse order.

import type { HistoryCall } from "./linearizability.js";

export class Timeline {
  readonly #previous: Int32Array;
  readonly #next: Int32Array;
  readonly #size: number;

  /** `calls` must be sorted by start time. Call n starts at node n and ends at node n + `calls.length`. */
  constructor(calls: readonly HistoryCall[]) {
    this.#size = calls.length;
    const head = 2 * calls.length;
    // A node that is not in the list links to itself.
    this.#previous = Int32Array.from({ length: head + 1 }, (_, node) => node);
    this.#next = Int32Array.from(this.#previous);
    const nodes = calls
      .flatMap(({ started, ended }, at) => [
        { node: at, time: started },
        ...(ended === undefined ? [] : [{ node: at + calls.length, time: ended }]),
      ])
      .sort((a, b) => a.time - b.time);
    let last = head;
    for (const { node } of nodes) {
      this.#link(last, node);
      last = node;
    }
    this.#link(last, head);
  }

  /** Returns the calls that start before any unplaced call ends. */
  mayComeNext(): number[] {
    const result: number[] = [];
    const head = 2 * this.#size;
    for (let node = this.#next[head] ?? head; node < this.#size; node = this.#next[node] ?? head) {
      result.push(node);
    }
    return result;
  }

  takeOut(call: number): void {
    for (const node of [call, call + this.#size]) {
      this.#link(this.#previous[node] ?? node, this.#next[node] ?? node);
    }
  }

  putBack(call: number): void {
    for (const node of [call + this.#size, call]) {
      const previous = this.#previous[node] ?? node;
      const next = this.#next[node] ?? node;
      this.#next[previous] = node;
      this.#previous[next] = node;
    }
  }

  #link(from: number, to: number): void {
    this.#next[from] = to;
    this.#previous[to] = from;
  }
}
