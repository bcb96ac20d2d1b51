// The replicated state: the live brokers, and the partitions of each. No command touches more than one topic or one batch, so its
// cost does not grow with the number of partitions.

import { defineDurableMachine, type MachineGroup, type Transaction, table } from "raft-node";
import {
  BrokerSessionSchema,
  CreateTopicRequestSchema,
  RegisterBrokerRequestSchema,
} from "./gen/placement_pb.js";
import { machine as previous } from "./release-2.js";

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

export type PlacementKey = [brokerId: number, topic: string, partition: number];

/** Holds the partitions while no broker is alive. */
const NO_BROKER = 0;
const MAX_BROKERS = 1_000;
const MAX_PARTITIONS = 1_000;
const MAX_NAME_LENGTH = 249;
const BATCH_SIZE = 500;

const tables = {
  brokers: table<number, Broker>(),
  /** The number of partitions of each topic. */
  topics: table<string, number>(),
  /** The key is the index by broker: the partitions of one broker are one range. */
  placements: table<PlacementKey, Placement>(),
  /** The number of partitions on each broker. */
  loads: table<number, number>(),
  /** The brokers that have died or changed their address, each with the first placement that is still to be reassigned. */
  reassignments: table<number, PlacementKey>(),
};

type Tables = Transaction<typeof tables>;

/** Every command returns the placements that it has changed, and Watch takes them from the change feed. */
export const machine = defineDurableMachine({
  tables,
  previous,
  // The other tables are copied automatically, and `reassignments` starts empty.
  migrate() {},
  commands: {
    registerBroker: {
      input: RegisterBrokerRequestSchema,
      apply(state, { id, address }, { index, now, reject }) {
        if (id === NO_BROKER || !isName(address))
          return reject(
            "invalidArgument",
            `a broker needs an id, and an address of 1 to ${MAX_NAME_LENGTH} characters`,
          );
        const known = state.brokers.get(id);
        if (known === undefined && [...state.brokers.range()].length >= MAX_BROKERS)
          return reject("resourceExhausted", `the cluster already has ${MAX_BROKERS} brokers`);
        state.brokers.put(id, { id, address, epoch: index, registeredAt: now });
        if (known?.address !== address) startReassignment(state, id);
        startReassignment(state, NO_BROKER);
        return { id, epoch: index, placements: [] };
      },
    },
    // The epoch makes a late or repeated expiry harmless, even if it comes from a former leader.
    expireBroker: {
      input: BrokerSessionSchema,
      apply(state, { id, epoch }) {
        if (state.brokers.get(id)?.epoch === epoch) {
          state.brokers.delete(id);
          startReassignment(state, id);
        }
        return { placements: [] };
      },
    },
    createTopic: {
      input: CreateTopicRequestSchema,
      apply(state, { name, partitions }, { reject }) {
        if (!isName(name))
          return reject("invalidArgument", `a topic needs a name of 1 to ${MAX_NAME_LENGTH} characters`);
        if (partitions < 1 || partitions > MAX_PARTITIONS)
          return reject("invalidArgument", `a topic needs 1 to ${MAX_PARTITIONS} partitions`);
        if (state.topics.has(name)) return reject("alreadyExists", `topic ${name} already exists`);
        const brokers = liveBrokers(state);
        if (brokers.length === 0) return reject("failedPrecondition", "no broker is alive");
        state.topics.put(name, partitions);
        const unplaced = Array.from({ length: partitions }, (_, partition) => ({ topic: name, partition }));
        return { placements: assign(state, unplaced, brokers) };
      },
    },
    // The state says which batch is next, so a new leader continues where the old one stopped, and an extra call is harmless.
    reassignBatch: {
      apply(state) {
        const [pending] = state.reassignments.range({ limit: 1 });
        return { placements: pending === undefined ? [] : reassign(state, ...pending) };
      },
    },
  },
  queries: {
    broker: ({ brokers }, id: number) => brokers.get(id),
    brokers: ({ brokers }) => Array.from(brokers.range(), ([, broker]) => broker),
  },
});

/** What a real replica and one of a test cluster have in common. */
export type PlacementReplica = Pick<
  MachineGroup<typeof machine>,
  "commands" | "queries" | "read" | "changes" | "whileLeader"
>;

export function keyOf({ brokerId, topic, partition }: Placement): PlacementKey {
  return [brokerId, topic, partition];
}

function isName(text: string): boolean {
  return text.length >= 1 && text.length <= MAX_NAME_LENGTH;
}

type Target = Pick<Broker, "id" | "address">;

function liveBrokers({ brokers }: Tables): Target[] {
  return Array.from(brokers.range(), ([, broker]) => broker);
}

function startReassignment({ placements, reassignments }: Tables, brokerId: number): void {
  for (const [first] of placements.range({ prefix: [brokerId], limit: 1 }))
    reassignments.put(brokerId, first);
}

/** Moves one batch of a dead broker's partitions to the others. A live broker keeps them, under its current address. */
function reassign(state: Tables, brokerId: number, start: PlacementKey): Placement[] {
  const rows = state.placements.range({ prefix: [brokerId], start, limit: BATCH_SIZE + 1 });
  const batch = Array.from(rows, ([, placement]) => placement);
  const [next] = batch.splice(BATCH_SIZE);
  if (next === undefined) state.reassignments.delete(brokerId);
  else state.reassignments.put(brokerId, keyOf(next));

  for (const placement of batch) state.placements.delete(keyOf(placement));
  setLoad(state, brokerId, (state.loads.get(brokerId) ?? 0) - batch.length);
  const owner = state.brokers.get(brokerId);
  const targets = owner === undefined ? liveBrokers(state) : [owner];
  return assign(state, batch, targets.length > 0 ? targets : [{ id: NO_BROKER, address: "" }]);
}

/** Puts each partition on the target that has the fewest. */
function assign(
  state: Tables,
  partitions: Pick<Placement, "topic" | "partition">[],
  targets: Target[],
): Placement[] {
  const brokers = targets.map(({ id, address }) => ({ id, address, load: state.loads.get(id) ?? 0 }));
  const chosen = new Set<(typeof brokers)[number]>();
  const placements = partitions.map(({ topic, partition }) => {
    const broker = brokers.reduce((least, other) => (other.load < least.load ? other : least));
    broker.load += 1;
    chosen.add(broker);
    return { topic, partition, brokerId: broker.id, brokerAddress: broker.address };
  });
  for (const placement of placements) state.placements.put(keyOf(placement), placement);
  for (const { id, load } of chosen) setLoad(state, id, load);
  return placements;
}

function setLoad({ loads }: Tables, brokerId: number, load: number): void {
  if (load === 0) loads.delete(brokerId);
  else loads.put(brokerId, load);
}
