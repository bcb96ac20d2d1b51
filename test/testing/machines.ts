// Small state machines for the tests of the test cluster and the simulator.

import { type MemoryState, MemoryStateMachine } from "../../src/raft/runtime/memory-state-machine.js";

/** Appends each command, and returns the new length. */
export class List implements MemoryState {
  items: string[] = [];

  apply(command: Buffer): string {
    if (command.toString() === "poison") throw new Error("poisoned");
    return String(this.items.push(command.toString()));
  }

  snapshot(): string {
    return JSON.stringify(this.items);
  }

  restore(snapshot: Buffer): void {
    this.items = JSON.parse(snapshot.toString());
  }
}

export const list = (): MemoryStateMachine<List> => new MemoryStateMachine(new List());
