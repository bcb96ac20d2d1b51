// The database of the simulation. Every transaction that changes a lease also writes to a journal, from which the judge learns
// what was committed.

import { z } from "zod";
import {
  defineDatabase,
  type Machine,
  table,
  type WritableTables,
} from "../../../../../src/database/index.js";

export const TABLE = "workers";

export interface Grant {
  readonly key: string;
  readonly epoch: bigint;
}

export interface JournalEntry extends Grant {
  readonly event: "granted" | "revoked" | "expired" | "released";
}

const tables = {
  workers: table<string, { epoch: bigint; ttlMs: number }>(),
  journal: table<number, JournalEntry>(),
};
export type Tables = WritableTables<typeof tables>;

/** @param nextEnding decides how each run of `onEnd` ends, after its write */
export function registry(nextEnding: () => "result" | "rejection" | "exception"): Machine {
  return defineDatabase({
    tables,
    commands: {
      join: {
        input: z.object({ key: z.string(), ttlMs: z.number(), mayReplace: z.boolean() }),
        apply(all, { key, ttlMs, mayReplace }, { index, reject }) {
          if (all.workers.has(key) && !mayReplace) return reject("alreadyExists", "its lease has not ended");
          revoke(all, key);
          all.workers.put(key, { epoch: index, ttlMs });
          record(all, { event: "granted", key, epoch: index });
          return index;
        },
      },
      revoke: { input: z.string(), apply: (all, key) => revoke(all, key) },
      raiseTtl: {
        input: z.object({ key: z.string(), ttlMs: z.number() }),
        apply({ workers }, { key, ttlMs }) {
          const row = workers.get(key);
          if (row !== undefined) workers.put(key, { ...row, ttlMs: Math.max(row.ttlMs, ttlMs) });
        },
      },
    },
    leases: {
      workers: {
        onEnd(all, { key, value, reason }, { reject }) {
          record(all, { event: reason, key, epoch: value.epoch });
          const ending = nextEnding();
          if (ending === "exception") throw new Error("onEnd threw");
          return ending === "rejection" ? reject("refused", "onEnd refused") : undefined;
        },
      },
    },
  });
}

function revoke(all: Tables, key: string): void {
  const row = all.workers.get(key);
  if (row === undefined) return;
  all.workers.delete(key);
  record(all, { event: "revoked", key, epoch: row.epoch });
}

function record({ journal }: Tables, entry: JournalEntry): void {
  const [last] = journal.range({ reverse: true, limit: 1 });
  journal.put(last === undefined ? 0 : last[0] + 1, entry);
}
