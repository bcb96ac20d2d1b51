// The first release, which kept its state in memory. Its handlers must not change until the state is a database.

import { defineMachine } from "raft-node";
import {
  BrokerSessionSchema,
  CreateTopicRequestSchema,
  RegisterBrokerRequestSchema,
} from "../placement-center/gen/placement_pb.ts";
import { type Broker, NO_BROKER, type Placement } from "./model.ts";

interface State {
  brokers: Map<number, Broker>;
  topics: Map<string, Placement[]>;
}

const MAX_PARTITIONS = 1_000;

export const machine = defineMachine({
  initial: (): State => ({ brokers: new Map(), topics: new Map() }),
  commands: {
    registerBroker: {
      input: RegisterBrokerRequestSchema,
      apply(state, { id, address }, { index, now, reject }) {
        if (id === NO_BROKER || address === "")
          return reject("invalidArgument", "a broker needs an id and an address");
        state.brokers.set(id, { id, address, epoch: index, registeredAt: now });
        return { id, epoch: index, placements: place(state) };
      },
    },
    // The epoch makes a late or repeated expiry harmless, even if it comes from a former leader.
    expireBroker: {
      input: BrokerSessionSchema,
      apply(state, { id, epoch }) {
        if (state.brokers.get(id)?.epoch === epoch) state.brokers.delete(id);
        return { placements: place(state) };
      },
    },
    createTopic: {
      input: CreateTopicRequestSchema,
      apply(state, { name, partitions }, { reject }) {
        if (name === "" || partitions < 1 || partitions > MAX_PARTITIONS) {
          return reject("invalidArgument", `a topic needs a name and 1 to ${MAX_PARTITIONS} partitions`);
        }
        if (state.topics.has(name)) return reject("alreadyExists", `topic ${name} already exists`);
        if (state.brokers.size === 0) return reject("failedPrecondition", "no broker is alive");
        const unplaced = { topic: name, brokerId: NO_BROKER, brokerAddress: "" };
        state.topics.set(
          name,
          Array.from({ length: partitions }, (_, partition) => ({ ...unplaced, partition })),
        );
        return { placements: place(state) };
      },
    },
  },
});

/** Assigns each partition without a live broker to the least loaded broker, and returns the placements that changed. */
function place(state: State): Placement[] {
  const placements = [...state.topics.values()].flat();
  const load = new Map<number, number>();
  const loadOf = (id: number): number => load.get(id) ?? 0;
  for (const { brokerId } of placements) load.set(brokerId, loadOf(brokerId) + 1);

  return placements.filter((placement) => {
    const broker =
      state.brokers.get(placement.brokerId) ??
      [...state.brokers.values()].sort((a, b) => loadOf(a.id) - loadOf(b.id))[0];
    const { id = NO_BROKER, address = "" } = broker ?? {};
    if (id === placement.brokerId && address === placement.brokerAddress) return false;
    if (id !== placement.brokerId) load.set(id, loadOf(id) + 1);
    Object.assign(placement, { brokerId: id, brokerAddress: address });
    return true;
  });
}
