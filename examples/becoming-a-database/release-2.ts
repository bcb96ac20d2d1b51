// The second release, which moved the state into tables. Its migration must not change until the state is a database.

import { defineDurableMachine } from "raft-node";
import { add, commands, tables } from "./handlers.ts";
import { machine as previous } from "./release-1.ts";

export const machine = defineDurableMachine({
  tables,
  previous,
  *migrate(state, old) {
    for (const [id, broker] of old.brokers) state.brokers.put(id, broker);
    for (const [name, placements] of old.topics) {
      state.topics.put(name, placements.length);
      for (const placement of placements) yield add(state, placement);
    }
  },
  commands,
});
