// Measures the CPU time for a row. A database and bare lmdb-js take short turns in one process, because the speed of a machine drifts.

import { setTimeout as sleep } from "node:timers/promises";
import { ownSettings, serveCalls } from "../bench-process.js";
import { median } from "../report.js";
import { randomBelow } from "../service/model.js";
import type { NodeSettings } from "../service/processes.js";
import { BROKERS, PER_TOPIC, type RowStore, TOPICS } from "./row-model.js";
import { databaseStore, lmdbStore } from "./row-stores.js";

const WARM_UP_TURNS = 3;
/** A node flushes its state within this time. */
const FLUSH_MS = 1_200;

export interface RowCost {
  readonly name: string;
  readonly databaseMicros: number;
  readonly lmdbMicros: number;
}

export type RowCostCalls = {
  readonly measure: { args: { turns: number }; response: readonly RowCost[] };
};

/** A turn consists of rounds, in each of which all callers make one call. */
interface Workload {
  readonly rounds: number;
  readonly callers: number;
  readonly rowsPerCall: number;
  /** A turn ends with this pause, so that the work that it has left counts too. */
  readonly pauseMs?: number;
  /** @param number counts the calls of all turns */
  call(store: RowStore, number: number): number | Promise<number>;
}

const WHOLE_TABLE = { rounds: 1, callers: 1, rowsPerCall: TOPICS * PER_TOPIC };

const WORKLOADS: Readonly<Record<string, Workload>> = {
  "row-query-scan": { ...WHOLE_TABLE, call: (store) => store.scanPartitions() },
  "row-query-scan-date-bigint": { ...WHOLE_TABLE, call: (store) => store.scanAccounts() },
  "row-replica-scan": { ...WHOLE_TABLE, call: (store) => store.scanInSlices() },
  "row-hot-range": { rounds: 8, callers: 50, rowsPerCall: BROKERS, call: (store) => store.readBrokers() },
  "row-remote-range": {
    rounds: 30,
    callers: 16,
    rowsPerCall: PER_TOPIC,
    call: (store) => store.readTopic(randomBelow(TOPICS)),
  },
  "row-put": {
    rounds: 8,
    callers: 50,
    rowsPerCall: PER_TOPIC,
    pauseMs: FLUSH_MS,
    call: (store, number) => store.addTopic(number),
  },
};

export async function runRowCostNode(): Promise<void> {
  const settings = ownSettings<NodeSettings>();
  const database = await databaseStore(settings);
  const lmdb = lmdbStore(`${settings.node.dataDir}-lmdb`);
  serveCalls<RowCostCalls>({
    async measure({ turns }) {
      for (const store of [database, lmdb]) await store.fill();
      await sleep(FLUSH_MS);
      const costs: RowCost[] = [];
      for (const [name, workload] of Object.entries(WORKLOADS)) {
        const ofDatabase: number[] = [];
        const ofLmdb: number[] = [];
        for (let turn = 0; turn < WARM_UP_TURNS + turns; turn += 1) {
          ofDatabase.push(await microsPerRow(database, workload, turn));
          ofLmdb.push(await microsPerRow(lmdb, workload, turn));
        }
        costs.push({
          name,
          databaseMicros: median(ofDatabase.slice(WARM_UP_TURNS)),
          lmdbMicros: median(ofLmdb.slice(WARM_UP_TURNS)),
        });
      }
      return costs;
    },
  });
}

/** What the process uses in an idle pause is subtracted. */
async function microsPerRow(store: RowStore, workload: Workload, turn: number): Promise<number> {
  const { rounds, callers, rowsPerCall, pauseMs = 0 } = workload;
  const idleMicros = await cpuMicrosOf(() => sleep(pauseMs));
  const busyMicros = await cpuMicrosOf(async () => {
    for (let round = 0; round < rounds; round += 1) await runRound(store, workload, turn * rounds + round);
    await sleep(pauseMs);
  });
  return (busyMicros - idleMicros) / (rounds * callers * rowsPerCall);
}

async function runRound(store: RowStore, workload: Workload, round: number): Promise<void> {
  const { callers, rowsPerCall } = workload;
  const calls = Array.from({ length: callers }, (_, caller) =>
    workload.call(store, round * callers + caller),
  );
  for (const rows of await Promise.all(calls))
    if (rows !== rowsPerCall) throw new Error(`a call has handled ${rows} of ${rowsPerCall} rows`);
}

/** It includes the threads that write to the disk, and those that collect garbage. */
async function cpuMicrosOf(work: () => Promise<void>): Promise<number> {
  const before = process.cpuUsage();
  await work();
  const { user, system } = process.cpuUsage(before);
  return user + system;
}
