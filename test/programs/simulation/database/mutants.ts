// Each of these bugs breaks one rule on which a database relies. See ../mutants.ts for how they are applied.

import type { Mutant } from "../mutants.js";
import { DATABASE_THEME } from "./simulation.js";

const BUGS: readonly Omit<Mutant, "theme">[] = [
  {
    name: "base of an entry not checked",
    why: "writes that were computed on a lost entry take effect",
    find: "entry.base !== ledger.lastWrites || entry.index !== index",
    replace: "entry.index !== index",
  },
  {
    name: "index of an entry not checked",
    why: "a handler's context.index is not the index of its entry",
    find: "entry.base !== ledger.lastWrites || entry.index !== index",
    replace: "entry.base !== ledger.lastWrites",
  },
  {
    name: "last entry not restored from a snapshot",
    why: "a restored replica takes the next entries for stale",
    find: 'this.lastWrites = header.lastWrites ?? "";',
    replace: 'this.lastWrites = "";',
  },
  {
    name: "new leader runs handlers before it has applied its log",
    why: "they run on an old state, and their entries are stale",
    find: "if (log.maybeTerm(log.applied) !== term) return false;",
    replace: "",
  },
  {
    name: "repeated call runs while its first copy is in flight",
    why: "the ledger ignores the second entry, and those behind it are stale",
    find: "this.#pending.hasCall(callNames) ||",
    replace: "",
  },
  {
    name: "repeated call runs after its first copy was applied",
    why: "the ledger ignores the second entry, and those behind it are stale",
    find: "|| this.backend.ledger.knows(request)",
    replace: "",
  },
  {
    name: "writes kept after a rejection",
    why: "a rejected command changes the tables",
    find: "if (outcome[0] !== Outcome.applied) transaction.rollBack();",
    replace: "if (outcome[0] === Outcome.failed) transaction.rollBack();",
  },
  {
    name: "writes kept after an exception",
    why: "later handlers read rows that no entry carries",
    find: "} catch (error) { transaction.rollBack();",
    replace: "} catch (error) { transaction.end(); transaction.begin(this.#pending.records);",
  },
  {
    name: "writes kept while a command waits for an index",
    why: "later handlers read rows that no entry carries",
    find: "} catch (error) { transaction.rollBack();",
    replace: "} catch (error) {",
  },
  {
    name: "queries read the writes in flight",
    why: "a caller sees rows that may never be committed",
    find: "this.#tables = openDatabaseTables(parts.schema, this.#transaction);",
    replace: `this.#tables = openDatabaseTables(parts.schema, this.#transaction);
      Object.assign(parts.backend, { runQuery: (parts) => {
        this.#pending.dropApplied();
        this.#transaction.begin(this.#pending.records);
        try { return parts(this.#tables); } finally { this.#transaction.end(); }
      } });`,
  },
  {
    name: "rejection of a stale entry is returned",
    why: "it rests on rows that were never committed",
    find: "entry.index !== index) return Outcome.stale;",
    replace:
      "entry.index !== index) return entry.outcome[0] === Outcome.rejected ? entry.outcome : Outcome.stale;",
  },
  {
    name: "stale entry recorded in its session",
    why: "the call never runs again",
    find: "if (outcome === Outcome.stale) { this.nowMs = nowMs;",
    replace: "if (false) { this.nowMs = nowMs;",
  },
  {
    name: "stale entry recorded under its idempotency key",
    why: "no call with the key runs again",
    find: "if (outcome === Outcome.stale) return outcome;",
    replace: "",
  },
  {
    name: "overlay keeps refused entries",
    why: "the next entries are computed on them, and are stale",
    find: "this.#restart(this.#entries.filter((entry) => entry.index < index));",
    replace: ";",
  },
  {
    name: "overlay loses the entries before a refused one",
    why: "handlers miss writes that are in flight",
    find: "for (const [key, value] of entry.changes) this.records.set(key, value);",
    replace: "",
  },
  {
    name: "overlay keeps a chain that is broken",
    why: "under steady load, every later entry is stale",
    find: "if (!isIntact || (count > 0 && count === entries.length))",
    replace: "if (count > 0 && count === entries.length)",
  },
  {
    name: "overlay drops writes before they are applied",
    why: "handlers miss writes that are in flight",
    find: "if (this.#older !== undefined && this.#older.lastIndex > appliedIndex) return;",
    replace: "",
  },
  {
    name: "call appended after a handler has cancelled it",
    why: "its caller was told that it is not applied",
    find: "return taken.filter(({ call }) => !call.settled);",
    replace: "return taken;",
  },
  {
    name: "input not validated by the leader",
    why: "a handler gets input that its release does not expect",
    find: "decoded?.take() === true ? parsePlain(command.schema, decoded.value) : parseRequest(command, payload);",
    replace: "payload.toString();",
  },
  {
    name: "old record of a row stays in an index",
    why: "the index lists the row twice",
    find: "if (old !== undefined) this.write(old[0], undefined, this.get(old[0]));",
    replace: "",
  },
  {
    name: "index read while it is built",
    why: "a handler sees a part of the rows",
    find: 'index?.state === "ready" && (!needsGaps ||',
    replace: "index !== undefined && (true ||",
  },
];

export const DATABASE_MUTANTS = BUGS.map((bug) => ({
  ...bug,
  name: `database: ${bug.name}`,
  theme: DATABASE_THEME,
}));
