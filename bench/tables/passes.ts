// Measures counting and reading a whole table on one node, in turns with bare lmdb-js on the same rows.

import { join } from "node:path";
import { monitorEventLoopDelay } from "node:perf_hooks";
import { setTimeout as sleep } from "node:timers/promises";
import { open } from "lmdb";
import { median } from "../report.js";

const TURNS = 5;
/** The monitor notices a stall only between two of its samples. */
const MARGIN_MS = 5;

export interface PassResult {
  readonly name: string;
  readonly ms: number;
  readonly stallMs: number;
}

export interface MeasuredTable {
  count(): Promise<number>;
  countIndex(): Promise<number>;
  scan(): Promise<AsyncIterable<[number, unknown]>>;
}

export async function measurePasses(table: MeasuredTable, dir: string, rows: number): Promise<PassResult[]> {
  const bare = open<unknown, number>({ path: join(dir, "bare"), encoding: "json" });
  for await (const [key, value] of await table.scan()) void bare.put(key, value);
  await bare.flushed;
  const passes = Object.entries({
    "count-lmdb": () => bare.getKeysCount({ start: 0, end: rows }),
    count: table.count,
    "count-index": table.countIndex,
    "scan-lmdb"() {
      let seen = 0;
      for (const _ of bare.getRange()) seen += 1;
      return seen;
    },
    async scan() {
      let seen = 0;
      for await (const _ of await table.scan()) seen += 1;
      return seen;
    },
  });
  const results: PassResult[] = [];
  for (let turn = 0; turn < TURNS; turn += 1)
    for (const [name, pass] of passes) results.push(await timed(name, pass, rows));
  await bare.close();
  return passes.map(([name]) => {
    const own = results.filter((result) => result.name === name);
    return { name, ms: median(own.map(({ ms }) => ms)), stallMs: median(own.map(({ stallMs }) => stallMs)) };
  });
}

async function timed(name: string, pass: () => number | Promise<number>, rows: number): Promise<PassResult> {
  const delay = monitorEventLoopDelay({ resolution: 1 });
  delay.enable();
  await sleep(MARGIN_MS);
  const startedMs = performance.now();
  const seen = await pass();
  const ms = performance.now() - startedMs;
  await sleep(MARGIN_MS);
  delay.disable();
  if (seen !== rows) throw new Error(`${name} has found ${seen} of ${rows} rows`);
  return { name, ms, stallMs: delay.max / 1e6 };
}
