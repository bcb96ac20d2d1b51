// One node with its state in SQLite, for the benchmark `libraries`. The argument `store.ts` selects the hand-written machine.

import { embedRaftNode, type StateMachine } from "raft-node";
import { SqliteStateMachine } from "raft-node/sqlite";
import { serveBenchNode } from "../node/child.js";
import { HandWrittenStore, PUT, parseEntry, SCHEMA } from "./sqlite-store.js";

const ROWS = 16_000;
/** What the key and the JSON add to a value. */
const FRAME_BYTES = 24;

function openMachine(dir: string): StateMachine {
  if (process.argv.includes("store.ts")) return new HandWrittenStore(dir);
  return new SqliteStateMachine(dir, {
    migrations: [SCHEMA],
    parse: parseEntry,
    apply: (db, { key, value }, { index }) => void db.prepare(PUT).run(key, value, index),
  });
}

await serveBenchNode(async (options) => {
  const replica = await embedRaftNode({ ...options, stateMachine: openMachine });
  let written = 0;
  const propose = ({ length }: Uint8Array): Promise<unknown> => {
    written += 1;
    return replica.write(JSON.stringify({ key: written % ROWS, value: "v".repeat(length - FRAME_BYTES) }));
  };
  return { ...replica, writer: { propose } };
});
