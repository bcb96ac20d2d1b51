// A process with one node of a database whose workers hold leases.

import { z } from "zod";
import { defineDatabase, embedRaftNode, table } from "../../src/index.js";
import { ownSettings, serveCalls } from "../bench-process.js";
import { type NodeSettings, PATIENT } from "../service/processes.js";
import type { NodeCalls } from "../views/node.js";

export type LeaseNodeCalls = NodeCalls & { close: { args: object; response: unknown } };

export const TTL_MS = 10_000;

export const machine = defineDatabase({
  tables: { workers: table<string, { epoch: bigint }>(), rows: table<number, { owner: string }>() },
  commands: {
    join: {
      input: z.string(),
      apply({ workers }, name, { index }) {
        workers.put(name, { epoch: index });
        return index;
      },
    },
    fill: {
      input: z.object({ from: z.number(), to: z.number() }),
      apply({ rows }, { from, to }) {
        for (let key = from; key < to; key += 1) rows.put(key, { owner: `worker-${key}` });
      },
    },
    work: {
      input: z.number(),
      apply({ rows }, commandMs, { index }) {
        for (const endMs = performance.now() + commandMs; performance.now() < endMs;);
        rows.put(0, { owner: `worker-${index}` });
      },
    },
  },
  queries: { count: ({ workers }) => workers.count() },
  views: { all: () => ({ rows: {} }) },
  leases: { workers: { ttlMs: TTL_MS } },
});

export async function runLeasesNode(): Promise<void> {
  const replica = await embedRaftNode({
    ...ownSettings<NodeSettings>().node,
    machine,
    expose: {
      commands: ["join", "fill", "work"],
      queries: { count: {} },
      views: { all: {} },
      leases: ["workers"],
    },
  });
  const { node } = replica;
  serveCalls<LeaseNodeCalls>({
    status: async () => {
      await node.readIndex(PATIENT);
      return { isLeader: node.isLeader, term: Number(node.term) };
    },
    close: () => replica.close(),
  });
}
