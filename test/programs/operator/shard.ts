// The state machine of the search: a set of words, which can split.

import type { ApplyContext, MemoryState } from "../../../src/raft/runtime/memory-state-machine.js";

export class Shard implements MemoryState {
  readonly usesTime = false;
  words: string[] = [];

  constructor(private readonly splitOff: (entry: ApplyContext, state: Buffer) => void) {}

  /** The command `split` moves every second word to a new group. Any other command is a word. */
  apply(command: Buffer, entry: ApplyContext): undefined {
    const word = command.toString();
    if (word !== "split") return void this.words.push(word);
    const moved = this.words.filter((_, at) => at % 2 === 0);
    this.splitOff(entry, Buffer.from(JSON.stringify(moved)));
    this.words = this.words.filter((_, at) => at % 2 === 1);
  }

  snapshot(): string {
    return JSON.stringify(this.words);
  }

  restore(snapshot: Buffer): void {
    this.words = JSON.parse(snapshot.toString());
  }
}
