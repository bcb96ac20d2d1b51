// The same operations on a database of one node, and on bare lmdb-js with JSON. The latter has no log, checksums or network.

import { open } from "lmdb";
import { z } from "zod";
import { connectDatabase } from "../../src/client.js";
import { defineDatabase, embedRaftNode, table } from "../../src/index.js";
import { SILENT } from "../../src/raft/runtime/options.js";
import { inParallel } from "../service/load.js";
import { type NodeSettings, PATIENT } from "../service/processes.js";
import {
  type Account,
  accountOf,
  BROKERS,
  type Broker,
  brokerOf,
  keysOf,
  type Partition,
  PER_TOPIC,
  partitionOf,
  type RowKey,
  type RowStore,
  TOPICS,
} from "./row-model.js";

const FILLING_CALLERS = 50;
const LOCAL = { ...PATIENT, consistency: "serializable" } as const;

type JsonAccount = Omit<Account, "changedAt" | "epoch"> & { changedAt: string; epoch: string };

const input = z.number();

const machine = defineDatabase({
  tables: {
    brokers: table<number, Broker>(),
    partitions: table<RowKey, Partition>(),
    accounts: table<RowKey, Account>(),
    added: table<RowKey, Partition>(),
  },
  commands: {
    fillBrokers: {
      apply({ brokers }) {
        for (let id = 0; id < BROKERS; id += 1) brokers.put(id, brokerOf(id));
      },
    },
    fillTopic: {
      input,
      apply({ partitions, accounts }, topic) {
        for (const key of keysOf(topic)) {
          partitions.put(key, partitionOf(key));
          accounts.put(key, accountOf(key));
        }
      },
    },
    readBrokers: { apply: ({ brokers }) => Array.from(brokers.range(), ([, broker]) => broker).length },
    addTopic: {
      input,
      apply({ added }, topic) {
        for (const key of keysOf(topic)) added.put(key, partitionOf(key));
        return PER_TOPIC;
      },
    },
  },
  queries: {
    scanPartitions: ({ partitions }) => countOf(partitions.range(), ([, row]) => isLed(row)),
    scanAccounts: ({ accounts }) => countOf(accounts.range(), ([, row]) => isLed(row)),
    readTopic: ({ partitions }, topic: number) =>
      Array.from(partitions.range({ prefix: [topic] }), ([, row]) => row),
  },
});

export async function databaseStore({ node }: NodeSettings): Promise<RowStore> {
  const replica = await embedRaftNode({
    ...node,
    machine,
    expose: { queries: { readTopic: { input } } },
    // The node would warn that the scans in a query block it.
    logger: SILENT,
  });
  const { commands, queries } = replica;
  const endpoints = node.members.map(({ address }) => address);
  const client = connectDatabase<typeof machine>({ endpoints, ...PATIENT });
  return {
    async fill() {
      await commands.fillBrokers(undefined, PATIENT);
      await inParallel(FILLING_CALLERS, Array(TOPICS).keys(), (topic) => commands.fillTopic(topic, PATIENT));
    },
    scanPartitions: () => queries.scanPartitions(undefined, LOCAL),
    scanAccounts: () => queries.scanAccounts(undefined, LOCAL),
    async scanInSlices() {
      let count = 0;
      for await (const [, row] of await replica.scan("partitions")) if (isLed(row)) count += 1;
      return count;
    },
    readBrokers: () => commands.readBrokers(undefined, PATIENT),
    readTopic: async (topic) => (await client.queries.readTopic(topic, LOCAL)).length,
    addTopic: (topic) => commands.addTopic(topic, PATIENT),
  };
}

export function lmdbStore(path: string): RowStore {
  // A commit then includes its flush, as on a node.
  const root = open({ path, overlappingSync: false });
  const brokers = root.openDB<Broker, number>("brokers", { encoding: "json" });
  const partitions = root.openDB<Partition, RowKey>("partitions", { encoding: "json" });
  const accounts = root.openDB<JsonAccount, RowKey>("accounts", { encoding: "json" });
  const added = root.openDB<Partition, RowKey>("added", { encoding: "json" });
  const scanPartitions = (): number => countOf(partitions.getRange(), ({ value }) => isLed(value));
  return {
    async fill() {
      await root.batch(() => {
        for (let id = 0; id < BROKERS; id += 1) void brokers.put(id, brokerOf(id));
        for (let topic = 0; topic < TOPICS; topic += 1) {
          for (const key of keysOf(topic)) {
            void partitions.put(key, partitionOf(key));
            void accounts.put(key, toJson(accountOf(key)));
          }
        }
      });
    },
    scanPartitions,
    scanAccounts: () => countOf(accounts.getRange(), ({ value }) => isLed(fromJson(value))),
    scanInSlices: scanPartitions,
    readBrokers: () => Array.from(brokers.getRange(), ({ value }) => value).length,
    readTopic(topic) {
      const range = partitions.getRange({ start: [topic], end: [topic + 1] });
      const received: Partition[] = JSON.parse(JSON.stringify(Array.from(range, ({ value }) => value)));
      return received.length;
    },
    async addTopic(topic) {
      await root.batch(() => {
        for (const key of keysOf(topic)) void added.put(key, partitionOf(key));
      });
      return PER_TOPIC;
    },
  };
}

/** It holds for every row. Reading a field makes sure that the row is decoded. */
function isLed({ leader }: Partition | Account): boolean {
  return leader < BROKERS;
}

function countOf<Row>(rows: Iterable<Row>, isCounted: (row: Row) => boolean): number {
  let count = 0;
  for (const row of rows) if (isCounted(row)) count += 1;
  return count;
}

function toJson(account: Account): JsonAccount {
  return { ...account, changedAt: account.changedAt.toISOString(), epoch: String(account.epoch) };
}

function fromJson({ leader, owner, state, changedAt, epoch }: JsonAccount): Account {
  return { leader, owner, state, changedAt: new Date(changedAt), epoch: BigInt(epoch) };
}
