// The data and the operations of the placement center that the benchmark builds in six ways.

export type MachineKind = "memory" | "tables" | "database";
export type Peer = "etcd" | "postgres";
/** `remote` calls a database in other processes with `connectDatabase`. */
export type Kind = MachineKind | Peer | "remote";

export const BROKERS = 200;
export const PARTITIONS_PER_TOPIC = 50;

export interface Broker {
  id: number;
  address: string;
  rack: string;
  epoch: number;
}

export interface Partition {
  leader: number;
  replicas: number[];
  inSync: number[];
  epoch: number;
}

export type Operation =
  "writeBroker" | "createTopic" | "changePartition" | "nextId" | "readBroker" | "readTopic" | "countLed";

/** The argument is the number of a broker or topic. */
export type Service = (operation: Operation, argument: number) => Promise<unknown>;

export function brokerOf(id: number): Broker {
  return { id, address: `broker-${id}.brokers.example:9092`, rack: `rack-${id % 3}`, epoch: 1 };
}

export function partitionsOf(topic: number, brokers: readonly Broker[]): Partition[] {
  return Array.from({ length: PARTITIONS_PER_TOPIC }, (_, at) => {
    const replicas = [0, 1, 2].map((step) => brokers[(topic + at + step) % brokers.length]?.id ?? 0);
    return { leader: replicas[0] ?? 0, replicas, inSync: [...replicas], epoch: 0 };
  });
}

export function topicsFor(partitions: number): number {
  return Math.max(1, Math.round(partitions / PARTITIONS_PER_TOPIC));
}

export function randomBelow(limit: number): number {
  return Math.floor(Math.random() * limit);
}
