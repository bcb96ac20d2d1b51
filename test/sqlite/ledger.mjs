// The state of the crash tests. Each command adds one row and counts it, so a command that is lost, repeated or torn shows.

import { SqliteStateMachine } from "../../dist/sqlite.js";

export function openLedger(dir) {
  return new SqliteStateMachine(dir, {
    migrations: [
      `CREATE TABLE ledger (id TEXT PRIMARY KEY, pad BLOB, token DEFAULT (randomblob(8)), at DEFAULT CURRENT_TIMESTAMP);
       CREATE TABLE total (count INTEGER);
       INSERT INTO total VALUES (0)`,
      "CREATE INDEX ledger_by_token ON ledger (token)",
    ],
    parse: (bytes) => JSON.parse(bytes.toString()),
    formatOf: () => 1,
    apply(db, { id, bytes }) {
      db.prepare("UPDATE ledger SET pad = NULL WHERE rowid = (SELECT max(rowid) FROM ledger)").run();
      db.prepare("INSERT INTO ledger (id, pad) VALUES (?, randomblob(?))").run(id, bytes);
      db.prepare("UPDATE total SET count = count + 1").run();
    },
  });
}
