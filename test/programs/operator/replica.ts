// One interface to the two state machines that the search runs: a set of words that can split, and a database of words.

import { z } from "zod";
import { defineDatabase, table } from "../../../src/database/index.js";
import type { MachineGroup } from "../../../src/database/server/machine-group.js";
import type { MemoryStateMachine } from "../../../src/raft/runtime/memory-state-machine.js";
import type { StateMachine } from "../../../src/raft/runtime/ports/state-machine.js";
import type { RaftGroup } from "../../../src/server/embedded-node.js";
import type { Shard } from "./shard.js";

export interface Replica extends Pick<RaftGroup<StateMachine>, "groupId" | "node"> {
  /** Returns the words that this replica has applied, also after it has closed. */
  words(): readonly string[];
  write(word: string): Promise<unknown>;
  /** The read is linearizable. */
  read(): Promise<readonly string[]>;
}

export function shardReplica(group: RaftGroup<MemoryStateMachine<Shard>>): Replica {
  return {
    groupId: group.groupId,
    node: group.node,
    words: () => group.stateMachine.state.words,
    write: (word) => group.write(word),
    read: () => group.read(({ state }) => [...state.words]),
  };
}

/** The index gives the database upkeep to do whenever the members change. */
export const WORD_DATABASE = defineDatabase({
  tables: { words: table<string, { times: number }>().index("byTimes", ["times"]) },
  commands: {
    add: {
      input: z.string(),
      apply: ({ words }, word) => words.put(word, { times: (words.get(word)?.times ?? 0) + 1 }),
    },
  },
  queries: {
    /** A word that was applied twice appears twice. */
    all: ({ words }) =>
      [...words.index("byTimes").range()].flatMap(([word, { times }]) => Array<string>(times).fill(word)),
  },
});

export function databaseReplica(group: MachineGroup<typeof WORD_DATABASE>): Replica {
  const { stateMachine } = group;
  const stored = (): string[] => Array.from(stateMachine.state.words.range(), ([word]) => word);
  // The tables cannot be read once their file is closed.
  let last: readonly string[] | undefined;
  const close = stateMachine.close.bind(stateMachine);
  stateMachine.close = () => {
    last ??= stored();
    return close();
  };
  return {
    groupId: group.groupId,
    node: group.node,
    words: () => last ?? stored(),
    write: (word) => group.commands.add(word),
    read: () => group.queries.all(),
  };
}
