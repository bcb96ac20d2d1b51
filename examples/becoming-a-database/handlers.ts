// The tables and commands of the second release. The database uses them too, and once the state has moved, any release may edit them.

import { type CommandContext, type Transaction, table } from "raft-node";
import {
  type BrokerSession,
  BrokerSessionSchema,
  type CreateTopicRequest,
  CreateTopicRequestSchema,
  type RegisterBrokerRequest,
  RegisterBrokerRequestSchema,
} from "../placement-center/gen/placement_pb.ts";
import { type Broker, NO_BROKER, type Placement } from "./model.ts";

const MAX_PARTITIONS = 1_000;
const MAX_NAME_LENGTH = 249;

export const tables = {
  brokers: table<number, Broker>(),
  /** The number of partitions of each topic. */
  topics: table<string, number>(),
  placements: table<[brokerId: number, topic: string, partition: number], Placement>(),
  /** The number of partitions on each broker. */
  loads: table<number, number>(),
};

type Tables = Transaction<typeof tables>;

export const commands = {
  registerBroker: {
    input: RegisterBrokerRequestSchema,
    apply(state: Tables, { id, address }: RegisterBrokerRequest, { index, now, reject }: CommandContext) {
      if (id === NO_BROKER || address === "")
        return reject("invalidArgument", "a broker needs an id and an address");
      const readdressed = state.brokers.get(id)?.address === address ? [] : takeFrom(state, id);
      state.brokers.put(id, { id, address, epoch: index, registeredAt: now });
      return {
        id,
        epoch: index,
        placements: place(state, [...readdressed, ...takeFrom(state, NO_BROKER)]),
      };
    },
  },
  expireBroker: {
    input: BrokerSessionSchema,
    apply(state: Tables, { id, epoch }: BrokerSession) {
      const hasExpired = state.brokers.get(id)?.epoch === epoch && state.brokers.delete(id);
      return { placements: place(state, hasExpired ? takeFrom(state, id) : []) };
    },
  },
  createTopic: {
    input: CreateTopicRequestSchema,
    apply(state: Tables, { name, partitions }: CreateTopicRequest, { reject }: CommandContext) {
      if (name === "" || name.length > MAX_NAME_LENGTH || partitions < 1 || partitions > MAX_PARTITIONS) {
        return reject(
          "invalidArgument",
          `a topic needs a name of 1 to ${MAX_NAME_LENGTH} characters, and 1 to ${MAX_PARTITIONS} partitions`,
        );
      }
      if (state.topics.has(name)) return reject("alreadyExists", `topic ${name} already exists`);
      if (state.brokers.range().next().done) return reject("failedPrecondition", "no broker is alive");
      state.topics.put(name, partitions);
      const unplaced = Array.from({ length: partitions }, (_, partition) => ({
        topic: name,
        partition,
        brokerId: NO_BROKER,
      }));
      return { placements: place(state, unplaced) };
    },
  },
};

export function add({ placements, loads }: Tables, placement: Placement): Placement {
  const { brokerId, topic, partition } = placement;
  placements.put([brokerId, topic, partition], placement);
  loads.put(brokerId, (loads.get(brokerId) ?? 0) + 1);
  return placement;
}

/** Removes the partitions of a broker, and returns them. */
function takeFrom({ placements, loads }: Tables, brokerId: number): Placement[] {
  loads.delete(brokerId);
  return Array.from(placements.range({ prefix: [brokerId] }), ([key, placement]) => {
    placements.delete(key);
    return placement;
  });
}

/** Assigns each partition to its broker if that is alive, and otherwise to the least loaded one. */
function place(state: Tables, partitions: readonly Omit<Placement, "brokerAddress">[]): Placement[] {
  const brokers = Array.from(state.brokers.range(), ([id, { address }]) => ({
    id,
    address,
    load: state.loads.get(id) ?? 0,
  }));
  return partitions.map(({ topic, partition, brokerId }) => {
    const broker =
      brokers.find(({ id }) => id === brokerId) ?? brokers.toSorted((a, b) => a.load - b.load)[0];
    if (broker !== undefined) broker.load += 1;
    return add(state, {
      topic,
      partition,
      brokerId: broker?.id ?? NO_BROKER,
      brokerAddress: broker?.address ?? "",
    });
  });
}
