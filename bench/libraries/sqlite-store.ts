// The yardstick for SqliteStateMachine. It applies commands as the `store.ts` in the guide of 0.15.0 does: it prepares a statement
// wherever it needs one, and flushes every batch.

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { text } from "node:stream/consumers";
import type { Command, StateMachine, StateMachineSnapshot } from "raft-node/runtime";
import { z } from "zod";

export const SCHEMA = `
  CREATE TABLE IF NOT EXISTS entries (key INTEGER PRIMARY KEY, value TEXT, changed INTEGER);
  CREATE INDEX IF NOT EXISTS entries_by_change ON entries (changed)`;
export const PUT = "REPLACE INTO entries (key, value, changed) VALUES (?, ?, ?)";

const Entry = z.object({ key: z.int(), value: z.string() });

export function parseEntry(data: Uint8Array): z.infer<typeof Entry> {
  return Entry.parse(JSON.parse(Buffer.from(data.buffer, data.byteOffset, data.length).toString()));
}

export class HandWrittenStore implements StateMachine {
  appliedIndex = 0n;
  readonly #db: DatabaseSync;

  constructor(dir: string) {
    mkdirSync(dir, { recursive: true });
    this.#db = new DatabaseSync(join(dir, "state.db"));
    this.#db.exec("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL");
    this.#db.exec(`CREATE TABLE IF NOT EXISTS applied (id INTEGER PRIMARY KEY, value INTEGER); ${SCHEMA}`);
    this.#load();
  }

  get durableIndex(): bigint {
    return this.appliedIndex;
  }

  checkProposal(command: Uint8Array): void {
    parseEntry(command);
  }

  apply(commands: readonly Command[], appliedIndex: bigint): Uint8Array[] {
    this.#db.exec("BEGIN");
    const results = commands.map(({ data, index }) => {
      const { key, value } = parseEntry(data);
      this.#db.prepare(PUT).run(key, value, index);
      return new Uint8Array();
    });
    this.#commit(appliedIndex);
    return results;
  }

  async snapshot(): Promise<StateMachineSnapshot> {
    const rows = Buffer.from(JSON.stringify(this.#db.prepare("SELECT * FROM entries").all()));
    return { appliedIndex: this.appliedIndex, write: (sink) => sink(rows), release() {} };
  }

  async restore(appliedIndex: bigint, body: AsyncIterable<Uint8Array>): Promise<void> {
    const rows: { key: number; value: string; changed: number }[] = JSON.parse(await text(body));
    this.#db.exec("BEGIN; DELETE FROM entries");
    for (const { key, value, changed } of rows) this.#db.prepare(PUT).run(key, value, changed);
    this.#commit(appliedIndex);
  }

  async close(): Promise<void> {
    this.#db.close();
  }

  #commit(appliedIndex: bigint): void {
    this.#db.prepare("REPLACE INTO applied VALUES (1, ?)").run(appliedIndex);
    this.#db.exec("COMMIT");
    this.#load();
  }

  #load(): void {
    this.appliedIndex = BigInt(Number(this.#db.prepare("SELECT value FROM applied").get()?.["value"] ?? 0));
  }
}
