// Ways to keep rows in a folder, behind one interface, so that one machine can run on each of them.

import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { open } from "lmdb";

export type Rows = Map<string, string>;

export interface Disk {
  rows(): Rows;
  /** Stores the changes in one transaction. An undefined value deletes its row. */
  commit(changes: ReadonlyMap<string, string | undefined>): void | Promise<void>;
  close(): void | Promise<void>;
}

/** Never flushes, so two commits are only microseconds apart. */
export function jsonFile(dir: string): Disk {
  mkdirSync(dir, { recursive: true });
  const file = join(dir, "rows.json");
  const rows = (): Rows => new Map(existsSync(file) ? JSON.parse(readFileSync(file, "utf8")) : []);
  return {
    rows,
    commit(changes) {
      writeFileSync(`${file}.new`, merged(rows(), changes));
      renameSync(`${file}.new`, file);
    },
    close() {},
  };
}

/** Writes each version to a new file, and switches a link to it. */
export function linkedFile(dir: string): Disk {
  mkdirSync(dir, { recursive: true });
  const link = join(dir, "rows.json");
  const { rows, close } = jsonFile(dir);
  function commit(changes: ReadonlyMap<string, string | undefined>): void {
    const version = join(dir, `version-${readdirSync(dir).length}`);
    writeFileSync(version, merged(rows(), changes));
    rmSync(`${link}.new`, { force: true });
    symlinkSync(version, `${link}.new`);
    renameSync(`${link}.new`, link);
  }
  return { rows, commit, close };
}

/** A crash between its two steps leaves no rows. */
export function rewrittenFile(dir: string): Disk {
  const { rows, commit, close } = jsonFile(dir);
  function rewrite(changes: ReadonlyMap<string, string | undefined>): void {
    const all = new Map([...rows(), ...changes]);
    rmSync(join(dir, "rows.json"), { force: true });
    commit(all);
  }
  return { rows, commit: rewrite, close };
}

function merged(rows: Rows, changes: ReadonlyMap<string, string | undefined>): string {
  return JSON.stringify([...new Map([...rows, ...changes])].filter(([, value]) => value !== undefined));
}

export function lmdb(transaction: "transactionSync" | "childTransaction"): (dir: string) => Disk {
  return (dir) => {
    const db = open<string, string>({ path: join(dir, "rows.mdb") });
    return {
      rows: () => new Map(db.getRange().map(({ key, value }) => [key, value] as const)),
      commit: (changes) =>
        db[transaction](() => {
          for (const [key, value] of changes) {
            if (value === undefined) db.removeSync(key);
            else db.putSync(key, value);
          }
        }),
      close: () => db.close(),
    };
  };
}

export function sqlite(journal: "DELETE" | "WAL"): (dir: string) => Disk {
  return (dir) => {
    mkdirSync(dir, { recursive: true });
    const db = new DatabaseSync(join(dir, "rows.db"));
    db.exec(`PRAGMA journal_mode = ${journal}; PRAGMA synchronous = OFF`);
    db.exec("CREATE TABLE IF NOT EXISTS rows (key TEXT PRIMARY KEY, value TEXT)");
    const all = db.prepare("SELECT key, value FROM rows");
    return {
      rows: () => new Map(all.all().map(({ key, value }) => [String(key), String(value)])),
      commit(changes) {
        db.exec("BEGIN");
        for (const [key, value] of changes) {
          if (value === undefined) db.prepare("DELETE FROM rows WHERE key = ?").run(key);
          else db.prepare("REPLACE INTO rows VALUES (?, ?)").run(key, value);
        }
        db.exec("COMMIT");
      },
      close: () => db.close(),
    };
  };
}
