// The package's clients of the store and of database-node.mjs behind one interface, with their calls and their streams.

import { z } from "zod";
import { connectDatabase } from "../../../src/database/client/connect-database.js";
import type { RemoteDatabase } from "../../../src/database/client/remote-database.js";
import { defineDatabase, table } from "../../../src/index.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import { CLUSTER_ID } from "./cluster.js";
import { seenChange } from "./workers.js";

export interface Caller {
  write(key: string): Promise<unknown>;
  has(key: string): Promise<boolean>;
  /** Each stream by its name. It yields the keys that were written after the caller had connected. */
  readonly streams: Readonly<Record<string, AsyncIterable<unknown>>>;
  close(): void | Promise<void>;
}

/** Gives types to what database-node.mjs exposes. */
const exposed = defineDatabase({
  tables: { entries: table<string, { modRevision: number }>() },
  commands: { write: { input: z.object({ key: z.string(), value: z.string() }), apply: () => {} } },
  queries: { read: ({ entries }, key: string) => entries.get(key) ?? { modRevision: 0 } },
  views: { all: () => ({ entries: {} }) },
});

/** This only catches a call that would never end. */
const DEADLINE_MS = 60_000;

export async function storeCaller(endpoints: readonly string[]): Promise<Caller> {
  const client = new PlacementClient({ endpoints, deadlineMs: DEADLINE_MS });
  async function* watch(): AsyncGenerator<string> {
    for await (const { changes } of client.watch({ prefix: "" }, { fromRevision: 1n }))
      yield* changes.map((change) => seenChange(change).key);
  }
  return {
    write: (key) => client.set(key, "value"),
    has: async (key) => (await client.get(key)) !== undefined,
    streams: { watch: watch() },
    close: () => client.close(),
  };
}

export type Database = RemoteDatabase<typeof exposed>;

export function connectToDatabase(endpoints: readonly string[]): Database {
  return connectDatabase<typeof exposed>({ endpoints, clusterId: CLUSTER_ID });
}

export async function databaseCaller(endpoints: readonly string[]): Promise<Caller> {
  const db = connectToDatabase(endpoints);
  const options = { deadlineMs: DEADLINE_MS };
  const view = await db.views.all(undefined, options);
  return {
    write: (key) => db.commands.write({ key, value: "value" }, options),
    has: async (key) => (await db.queries.read(key, options)).modRevision > 0,
    streams: { feed: keysOf(db.changes()), view: keysOf(view) },
    close: () => db.close(),
  };
}

export async function* keysOf(
  updates: AsyncIterable<{ readonly rows: readonly { readonly key: unknown }[] }>,
): AsyncGenerator<unknown> {
  for await (const { rows } of updates) yield* rows.map(({ key }) => key);
}
