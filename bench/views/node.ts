// A process with one node of a database that assigns partitions to brokers.

import { z } from "zod";
import { defineDatabase, embedRaftNode, table } from "../../src/index.js";
import { ownSettings, serveCalls } from "../bench-process.js";
import { type NodeSettings, PATIENT } from "../service/processes.js";

export interface Partition {
  readonly broker: number;
  readonly address: string;
  /** When the write was called, in microseconds of the clock that all processes share. */
  readonly stamp: number;
}

export type Move = readonly [partition: number, from: number, to: number, stamp: number];

export type NodeCalls = { status: { args: object; response: { isLeader: boolean; term: number } } };

export const PER_TOPIC = 50;

export function keyOf(partition: number): [string, number] {
  return [`topic-${Math.floor(partition / PER_TOPIC)}`, partition % PER_TOPIC];
}

export function rowOf(broker: number, stamp: number): Partition {
  return { broker, address: `broker-${broker}.brokers.example:9092`, stamp };
}

export const machine = defineDatabase({
  tables: {
    partitions: table<[string, number], Partition>().index("byBroker", ["broker"]),
    offsets: table<number, number>(),
  },
  commands: {
    move: {
      input: z.array(z.tuple([z.number(), z.number(), z.number(), z.number()]).readonly()),
      apply({ partitions }, moves) {
        for (const [partition, , to, stamp] of moves) partitions.put(keyOf(partition), rowOf(to, stamp));
      },
    },
    putOffset: {
      input: z.tuple([z.number(), z.number()]),
      apply: ({ offsets }, [key, offset]) => offsets.put(key, offset),
    },
  },
  views: { ofBroker: (broker: number) => ({ partitions: { index: "byBroker", prefix: [broker] } }) },
});

export async function runViewsNode(): Promise<void> {
  const { node } = await embedRaftNode({
    ...ownSettings<NodeSettings>().node,
    machine,
    expose: { commands: ["move", "putOffset"], views: { ofBroker: { input: z.number() } } },
  });
  serveCalls<NodeCalls>({
    status: async () => {
      await node.readIndex(PATIENT);
      return { isLeader: node.isLeader, term: Number(node.term) };
    },
  });
}
