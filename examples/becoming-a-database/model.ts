// The rows that all releases store.

export const NO_BROKER = 0;

export interface Broker {
  id: number;
  address: string;
  epoch: bigint;
  registeredAt: number;
}

export interface Placement {
  topic: string;
  partition: number;
  brokerId: number;
  brokerAddress: string;
}
