// The state machine of the search: a set of words, which can split.

import type { MemoryState } from "../../../src/raft/runtime/memory-state-machine.js";

export class Shard implements MemoryState {
  words: string[] = [];

  constructor(private readonly splitOff: (id: bigint, state: Buffer) => void) {}

  /** The command `split 7` moves every second word to the new group 7. Any other command is a word. */
  apply(command: Buffer): undefined {
    const [word = "", id] = command.toString().split(" ");
    if (id === undefined) return void this.words.push(word);
    const moved = this.words.filter((_, at) => at % 2 === 0);
    this.splitOff(BigInt(id), Buffer.from(JSON.stringify(moved)));
    this.words = this.words.filter((_, at) => at % 2 === 1);
  }

  snapshot(): string {
    return JSON.stringify(this.words);
  }

  restore(snapshot: Buffer): void {
    this.words = JSON.parse(snapshot.toString());
  }
}
