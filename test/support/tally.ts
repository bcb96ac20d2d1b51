// A minimal in-memory state that adds up numbers given as text.

import type { MemoryState } from "../../src/raft/runtime/memory-state-machine.js";

export class Tally implements MemoryState {
  total = 0;

  apply(command: Buffer) {
    if (command.toString() === "poison") throw new Error("cannot bear it");
    this.total += Number(command.toString());
    return String(this.total);
  }

  query() {
    return String(this.total);
  }

  snapshot() {
    return String(this.total);
  }

  restore(snapshot: Buffer) {
    this.total = Number(snapshot.toString());
  }
}
