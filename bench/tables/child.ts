// A node of the database whose rows the benchmark imports and exports.

import { setTimeout as sleep } from "node:timers/promises";
import { defineDatabase, embedRaftNode, table } from "../../src/index.js";
import { ownSettings, serveCalls } from "../bench-process.js";
import { type NodeSettings, PATIENT } from "../service/processes.js";
import { measurePasses, type PassResult } from "./passes.js";

const WRITE_PAUSE_MS = 30;

export interface Order {
  readonly id: number;
  readonly customer: string;
  readonly placedAt: string;
  readonly cents: number;
  readonly items: readonly string[];
}

export interface Disturbance {
  readonly elections: number;
  readonly writesMs: readonly number[];
}

export type TableNodeCalls = {
  /** Sends a small command at intervals, as the application would. */
  readonly observe: { args: object; response: undefined };
  readonly endObservation: { args: object; response: Disturbance };
  /** The leader returns nothing, because a pass of bare lmdb-js blocks for long enough to cause an election. */
  readonly passes: { args: { dir: string; rows: number }; response: readonly PassResult[] };
};

const orders = table<number, Order>();

const machine = defineDatabase({
  tables: { orders, copies: orders.index("byCustomer", ["customer"]), counters: table<string, number>() },
  commands: { count: { apply: ({ counters }) => counters.put("calls", (counters.get("calls") ?? 0) + 1) } },
  queries: {
    count: ({ copies }) => copies.count(),
    countIndex: ({ copies }) => copies.index("byCustomer").count(),
  },
});

export async function runTableNode(): Promise<void> {
  const replica = await embedRaftNode({ ...ownSettings<NodeSettings>().node, machine });
  const write = (): Promise<void> => replica.commands.count(undefined, PATIENT);
  let isObserving = false;
  let observation: Promise<Disturbance>;

  async function observe(): Promise<Disturbance> {
    const { term } = replica.node;
    const writesMs: number[] = [];
    for (isObserving = true; isObserving; await sleep(WRITE_PAUSE_MS)) {
      const startedMs = performance.now();
      await write();
      writesMs.push(performance.now() - startedMs);
    }
    return { elections: Number(replica.node.term - term), writesMs };
  }

  serveCalls<TableNodeCalls>({
    async observe() {
      await write();
      observation = observe();
    },
    async passes({ dir, rows }) {
      if (replica.node.isLeader) return [];
      return measurePasses({ ...replica.queries, scan: () => replica.scan("copies") }, dir, rows);
    },
    endObservation() {
      isObserving = false;
      return observation;
    },
  });
}
