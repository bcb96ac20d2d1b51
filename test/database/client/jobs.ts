// A database whose views select the jobs of one worker, and what the tests of remote views share.

import { z } from "zod";
import type { View } from "../../../src/client.js";
import { type Backfill, defineDatabase, table } from "../../../src/database/index.js";

export interface Job {
  readonly worker: number;
  readonly data?: unknown;
}

/** A write without a job is a deletion. */
export type Write = [id: string, job?: Job];

const tables = { jobs: table<string, Job>().index("byWorker", ["worker"]) };

export function jobsRelease(backfills: Record<string, Backfill<typeof tables>> = {}) {
  return defineDatabase({
    tables,
    commands: {
      write: {
        input: z.custom<Write[]>(),
        apply({ jobs }, writes) {
          for (const [id, job] of writes) {
            if (job === undefined) jobs.delete(id);
            else jobs.put(id, job);
          }
        },
      },
    },
    views: {
      ofWorker(id: number) {
        if (id < 0) throw new Error("secret of a view");
        return { jobs: { index: "byWorker", prefix: [id] } };
      },
    },
    backfills,
  });
}

export const machine = jobsRelease();
export const expose = { commands: ["write"], views: { ofWorker: { input: z.number() } } } as const;
export const MINE: Job = { worker: 7 };

type JobsView = View<{ readonly jobs: readonly [string, Job] }>;

export function idsIn({ tables }: JobsView): string[] {
  return Array.from(tables.jobs, ([id]) => id).sort();
}

/** Begins a loop, and skips its first step. The function returns the next one, as in `["+new", "-deleted", "~changed"]`. */
export async function stepsOf(view: JobsView): Promise<() => Promise<string[]>> {
  const loop = view[Symbol.asyncIterator]();
  await loop.next();
  return async () => {
    const step = await loop.next();
    if (step.done === true) throw new Error("the loop has ended");
    return step.value.rows
      .map(({ key, deleted, previous }) => (deleted ? "-" : previous ? "~" : "+") + key)
      .sort();
  };
}
