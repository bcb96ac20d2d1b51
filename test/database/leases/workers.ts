// A database whose workers hold leases, for the tests of replicas and of remote clients.

import { z } from "zod";
import {
  type CommandContext,
  defineDatabase,
  table,
  type WritableTables,
} from "../../../src/database/index.js";

export const TTL_MS = 10_000;

const tables = {
  workers: table<string, { epoch: bigint | number; ttlMs?: number }>(),
  seats: table<[string, number], { epoch: bigint; ttlMs: number }>(),
  ends: table<bigint, string>(),
};
type Tables = WritableTables<typeof tables>;

const withoutLeases = {
  tables,
  commands: {
    /** Writes a worker, by default with a new epoch, and returns the log index. */
    join: {
      input: z.custom<{ name: string; epoch?: unknown; ttlMs?: unknown }>(),
      apply({ workers }: Tables, { name, ...fields }: { name: string }, { index }: CommandContext) {
        workers.put(name, { epoch: index, ...fields });
        return index;
      },
    },
    joinMany: {
      input: z.number(),
      apply({ seats }: Tables, count: number, { index }: CommandContext) {
        for (let seat = 0; seat < count; seat += 1) seats.put(["row", seat], { epoch: index, ttlMs: TTL_MS });
        return index;
      },
    },
    revoke: { input: z.string(), apply: ({ workers }: Tables, name: string) => workers.delete(name) },
  },
};

export const earlierRelease = defineDatabase(withoutLeases);

/** @param atEnd runs at the end of `onEnd`, which returns its result */
export function workersRelease(atEnd: (name: string, tables: Tables) => unknown = () => {}) {
  return defineDatabase({
    ...withoutLeases,
    queries: {
      workers: ({ workers }) => Array.from(workers.range(), ([name]) => name),
      seats: ({ seats }) => seats.count(),
      ends: ({ ends }) => Array.from(ends.range(), ([, end]) => end),
    },
    leases: {
      seats: {},
      workers: {
        ttlMs: TTL_MS,
        onEnd(all, { key, reason }, { index }) {
          all.ends.put(index, `${key} ${reason}`);
          return atEnd(key, all);
        },
      },
    },
  });
}

export const machine = workersRelease();
