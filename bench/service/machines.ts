// The placement center as a machine in memory, on tables, and as a database. `fill` builds a large state quickly, and `announce` puts a topic
// into the change feed.

import { z } from "zod";
import {
  defineDatabase,
  defineDurableMachine,
  defineMachine,
  type ReadonlyState,
  type ReadTransaction,
  type Table,
  type Transaction,
  table,
} from "../../src/index.js";
import { BROKERS, type Broker, brokerOf, type Partition, partitionsOf } from "./model.js";

const input = z.number();
const ALL_BROKERS = Array.from({ length: BROKERS }, (_, id) => brokerOf(id));

interface State {
  lastId: number;
  brokers: Map<number, Broker>;
  topics: Map<number, Partition[]>;
}

const tables = {
  counters: table<string, number>(),
  brokers: table<number, Broker>(),
  partitions: table<[topic: number, partition: number], Partition>(),
};

type Tables = Transaction<typeof tables>;
type ReadTables = ReadTransaction<typeof tables>;

/** Scans all partitions. */
export function countLed(state: ReadonlyState<State> | ReadTables, id: number): number {
  let count = 0;
  if ("topics" in state) {
    for (const topic of state.topics.values()) for (const { leader } of topic) if (leader === id) count += 1;
  } else {
    for (const [, { leader }] of state.partitions.range()) if (leader === id) count += 1;
  }
  return count;
}

const inMemory = {
  initial: (): State => ({ lastId: 0, brokers: new Map(), topics: new Map() }),
  commands: {
    writeBroker: { input, apply: ({ brokers }: State, id: number) => void brokers.set(id, brokerOf(id)) },
    createTopic: {
      input,
      apply: ({ brokers, topics }: State, topic: number) =>
        void topics.set(topic, partitionsOf(topic, [...brokers.values()])),
    },
    changePartition: {
      input,
      apply({ topics }: State, topic: number) {
        const partition = topics.get(topic)?.[0];
        return partition && ++partition.epoch;
      },
    },
    nextId: { input, apply: (state: State) => ++state.lastId },
    fill: {
      input,
      apply: ({ topics }: State, topic: number) => void topics.set(topic, partitionsOf(topic, ALL_BROKERS)),
    },
    announce: { input, apply: ({ topics }: State, topic: number) => topics.get(topic) },
  },
  queries: {
    readBroker: ({ brokers }: ReadonlyState<State>, id: number) => brokers.get(id),
    readTopic: ({ topics }: ReadonlyState<State>, topic: number) => topics.get(topic),
    countLed,
  },
};

function readTopic({ partitions }: ReadTables, topic: number): Partition[] {
  return Array.from(partitions.range({ prefix: [topic] }), ([, row]) => row);
}

function putTopic({ partitions }: Tables, topic: number, rows: readonly Partition[]): void {
  for (const [at, row] of rows.entries()) partitions.put([topic, at], row);
}

const onTables = {
  tables,
  commands: {
    writeBroker: { input, apply: ({ brokers }: Tables, id: number) => brokers.put(id, brokerOf(id)) },
    createTopic: {
      input,
      apply(state: Tables, topic: number) {
        const brokers = Array.from(state.brokers.range(), ([, broker]) => broker);
        putTopic(state, topic, partitionsOf(topic, brokers));
      },
    },
    changePartition: {
      input,
      apply({ partitions }: Tables, topic: number) {
        const partition = partitions.get([topic, 0]);
        if (partition === undefined) return undefined;
        partition.epoch += 1;
        partitions.put([topic, 0], partition);
        return partition.epoch;
      },
    },
    nextId: {
      input,
      apply({ counters }: Tables) {
        const id = (counters.get("id") ?? 0) + 1;
        counters.put("id", id);
        return id;
      },
    },
    fill: {
      input,
      apply: (state: Tables, topic: number) => putTopic(state, topic, partitionsOf(topic, ALL_BROKERS)),
    },
    announce: { input, apply: readTopic },
  },
  queries: { readBroker: ({ brokers }: ReadTables, id: number) => brokers.get(id), readTopic, countLed },
};

const firstInMemory = defineMachine(inMemory);
const firstOnTables = defineDurableMachine(onTables);

const withNotes = {
  ...onTables,
  tables: { ...tables, notes: table<number, string>() },
  commands: {
    ...onTables.commands,
    addNote: {
      input,
      apply: ({ notes }: { notes: Table<number, string> }, id: number) => notes.put(id, "note"),
    },
  },
};
const withIndex = {
  ...withNotes,
  tables: { ...withNotes.tables, partitions: tables.partitions.index("byLeader", ["leader"]) },
};

/** Each release of the database adds to the one before. The backfill rewrites every partition. */
export const DATABASES = {
  first: defineDatabase(onTables),
  table: defineDatabase(withNotes),
  index: defineDatabase(withIndex),
  backfill: defineDatabase({
    ...withIndex,
    backfills: {
      nextEpoch: {
        table: "partitions",
        apply: ({ partitions }, [key, row]) => partitions.put(key, { ...row, epoch: row.epoch + 1 }),
      },
    },
  }),
};

/** The second release of each kind gets a copy of the whole state, and changes one partition of each topic. */
export const RELEASES = {
  database: { first: DATABASES.first, second: DATABASES.table },
  memory: {
    first: firstInMemory,
    second: defineMachine({
      ...inMemory,
      previous: firstInMemory,
      *migrate(state, old) {
        for (const topic of old.topics.keys()) yield inMemory.commands.changePartition.apply(state, topic);
      },
    }),
  },
  tables: {
    first: firstOnTables,
    second: defineDurableMachine({
      ...onTables,
      previous: firstOnTables,
      *migrate(state, old) {
        for (let topic = 0; old.partitions.has([topic, 0]); topic += 1)
          yield onTables.commands.changePartition.apply(state, topic);
      },
    }),
  },
};
