// Finds the writes that slow disks or power cuts affected. Only those appear in a playground story.

import type { NodeId, RawNode } from "../../../src/raft/core/index.js";
import type { CoreInput } from "./core-inputs.js";

/** Writes that take at least this many ticks count as late. All others count as instant. */
const LATE_TICKS = 2;

/**
 * Returns the inputs whose effects reached the disk late, or never because the process ended. Also includes the completions of
 * writes while others were still in flight.
 */
export function withLateWrites(inputs: readonly CoreInput[]): ReadonlySet<CoreInput> {
  const late = new Set<CoreInput>();
  const byNode = new Map<RawNode, NodeWrites>();
  const latest = new Map<NodeId, RawNode>();
  for (const input of inputs) {
    const { node } = input;
    latest.set(node.id, node);
    const writes = byNode.get(node) ?? new NodeWrites(late);
    byNode.set(node, writes);
    writes.add(input);
  }
  for (const [node, writes] of byNode) if (latest.get(node.id) !== node) writes.end();
  return late;
}

class NodeWrites {
  /** The inputs since the last Ready. */
  #inputs: CoreInput[] = [];
  #writing: { readonly number: number; readonly inputs: readonly CoreInput[]; readonly atTick: number }[] =
    [];
  #ticks = 0;

  constructor(private readonly late: Set<CoreInput>) {}

  add(input: CoreInput): void {
    if (input.kind === "ready") {
      this.#writing.push({ number: input.number, inputs: this.#inputs, atTick: this.#ticks });
      this.#inputs = [];
    } else if (input.kind === "persisted") {
      for (const { number, inputs, atTick } of this.#writing) {
        if (number <= input.number && this.#ticks - atTick >= LATE_TICKS) this.#markLate(inputs);
      }
      this.#writing = this.#writing.filter(({ number }) => number > input.number);
      if (this.#writing.length > 0) this.late.add(input);
    } else {
      if (input.kind === "tick") this.#ticks += 1;
      this.#inputs.push(input);
    }
  }

  end(): void {
    for (const { inputs } of this.#writing) this.#markLate(inputs);
    this.#markLate(this.#inputs);
  }

  #markLate(inputs: readonly CoreInput[]): void {
    for (const input of inputs) this.late.add(input);
  }
}
