// The rows whose cost is measured, and the operations that both stores offer. All rows differ, so no cache of values can help.

export const BROKERS = 200;
export const PER_TOPIC = 50;
/** The scanned tables have the rows of this many topics. */
export const TOPICS = 2_000;

export type RowKey = [topic: number, partition: number];

export interface Broker {
  readonly id: number;
  readonly address: string;
  readonly rack: string;
  readonly epoch: number;
}

export interface Partition {
  readonly leader: number;
  readonly replicas: readonly number[];
  readonly inSync: readonly number[];
  readonly epoch: number;
}

/** It has values that JSON lacks. */
export interface Account {
  readonly leader: number;
  readonly owner: string;
  readonly state: string;
  readonly changedAt: Date;
  readonly epoch: bigint;
}

/** Each operation returns the number of rows that it has handled. */
export interface RowStore {
  /** Writes the brokers, and the partitions and accounts of all topics. */
  fill(): Promise<void>;
  scanPartitions(): number | Promise<number>;
  scanAccounts(): number | Promise<number>;
  /** Reads the partitions without holding the event loop, if the store can. */
  scanInSlices(): number | Promise<number>;
  /** Reads all brokers, as a command does that places a topic. */
  readBrokers(): number | Promise<number>;
  /** Reads the partitions of a topic as another process would. */
  readTopic(topic: number): number | Promise<number>;
  /** Writes the partitions of a new topic, to a table that is not scanned. */
  addTopic(topic: number): Promise<number>;
}

export function brokerOf(id: number): Broker {
  return { id, address: `broker-${id}.brokers.example:9092`, rack: `rack-${id % 3}`, epoch: 1 };
}

export function partitionOf([topic, partition]: RowKey): Partition {
  const leader = (topic + partition) % BROKERS;
  const replicas = [leader, (leader + 1) % BROKERS, (leader + 2) % BROKERS];
  return { leader, replicas, inSync: [...replicas], epoch: topic };
}

export function accountOf([topic, partition]: RowKey): Account {
  return {
    leader: (topic + partition) % BROKERS,
    owner: `customer-${topic}@example.com`,
    state: "active",
    changedAt: new Date(1_900_000_000_000 + topic),
    epoch: BigInt(partition),
  };
}

export function keysOf(topic: number): RowKey[] {
  return Array.from({ length: PER_TOPIC }, (_, partition) => [topic, partition]);
}
