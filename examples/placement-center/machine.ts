// The database: the live brokers, and the owner of each partition. No command touches more than one topic or one batch, so its cost
// does not grow with the number of partitions.

import {
  defineDatabase,
  type MachineGroup,
  type ReadableTables,
  table,
  type WritableTables,
} from "raft-node";
import {
  BrokerSessionSchema,
  CreateTopicRequestSchema,
  RegisterBrokerRequestSchema,
} from "./gen/placement_pb.js";

interface Owner {
  brokerId: number;
  brokerAddress: string;
}

export interface Assignment extends Owner {
  /** The log index of the command that assigned the partition, which is its fencing token. */
  epoch: bigint;
}

const MAX_BROKERS = 1_000;
const MAX_PARTITIONS = 1_000;
const MAX_NAME_LENGTH = 249;
const BATCH_SIZE = 500;

const tables = {
  brokers: table<number, { id: number; address: string; epoch: bigint }>(),
  /** `formerId` lets Watch tell a broker that it has lost the partition. */
  partitions: table<[topic: string, partition: number], Assignment & { formerId?: number }>().index(
    "byOwner",
    ["brokerId", "brokerAddress"],
  ),
  /** The number of partitions of each owner, including the brokers that have died or changed their address. */
  loads: table<[brokerId: number, brokerAddress: string], number>(),
};

export type Tables = ReadableTables<typeof tables>;
type Load = { owner: Owner; count: number };

export const machine = defineDatabase({
  tables,
  commands: {
    registerBroker: {
      input: RegisterBrokerRequestSchema,
      apply({ brokers }, { id, address }, { index, reject }) {
        if (id === 0 || !isName(address))
          return reject(
            "invalidArgument",
            `a broker needs an id, and an address of 1 to ${MAX_NAME_LENGTH} letters, digits or ._-:@/[]`,
          );
        if (!brokers.has(id) && brokers.count() >= MAX_BROKERS)
          return reject("resourceExhausted", `the cluster already has ${MAX_BROKERS} brokers`);
        brokers.put(id, { id, address, epoch: index });
        return { id, epoch: index };
      },
    },
    // The epoch makes a late or repeated expiry harmless, even if it comes from a former leader.
    expireBroker: {
      input: BrokerSessionSchema,
      apply: ({ brokers }, { id, epoch }) => brokers.get(id)?.epoch === epoch && brokers.delete(id),
    },
    createTopic: {
      input: CreateTopicRequestSchema,
      apply(state, { name, partitions }, { index, reject }) {
        if (!isName(name))
          return reject(
            "invalidArgument",
            `a topic needs a name of 1 to ${MAX_NAME_LENGTH} letters, digits or ._-:@/[]`,
          );
        if (partitions < 1 || partitions > MAX_PARTITIONS)
          return reject("invalidArgument", `a topic needs 1 to ${MAX_PARTITIONS} partitions`);
        if (state.partitions.has([name, 0])) return reject("alreadyExists", `topic ${name} already exists`);
        const live = liveLoads(state);
        if (live.length === 0) return reject("failedPrecondition", "no broker is alive");
        const rows = Array.from({ length: partitions }, () => ({ ...pickOwner(state, live), epoch: index }));
        for (const [partition, row] of rows.entries()) state.partitions.put([name, partition], row);
        return rows;
      },
    },
    // The tables say what is due, so a new leader continues where the old one stopped, and an extra call is harmless.
    moveBatch: {
      apply(state, _, { index }) {
        const move = nextMove(state);
        if (move === undefined) return;
        const { brokerId, brokerAddress } = move.from;
        const batch = [
          ...state.partitions
            .index("byOwner")
            .range({ prefix: [brokerId, brokerAddress], limit: move.limit }),
        ];
        addLoad(state, move.from, -batch.length);
        for (const [key] of batch)
          state.partitions.put(key, { ...pickOwner(state, move.to), epoch: index, formerId: brokerId });
      },
    },
  },
  queries: {
    broker: ({ brokers }, id: number) => brokers.get(id),
    brokers: ({ brokers }) => Array.from(brokers.range(), ([, broker]) => broker),
    isBalanced: (state) => nextMove(state) === undefined,
  },
});

/** What a real replica and one of a test cluster have in common. */
export type PlacementReplica = Pick<
  MachineGroup<typeof machine>,
  "commands" | "queries" | "changes" | "whileLeader" | "read"
>;

function isName(text: string): boolean {
  return text.length <= MAX_NAME_LENGTH && /^[\w.:@/[\]-]+$/.test(text);
}

function liveLoads({ brokers, loads }: Tables): Load[] {
  return Array.from(brokers.range(), ([brokerId, { address }]) => ({
    owner: { brokerId, brokerAddress: address },
    count: loads.get([brokerId, address]) ?? 0,
  }));
}

/** The partitions of a dead broker come first. Then the fullest broker gives some away, until the loads differ by at most one. */
function nextMove(state: Tables): { from: Owner; to: Load[]; limit: number } | undefined {
  const live = liveLoads(state).sort((a, b) => b.count - a.count);
  const [fullest, ...others] = live;
  if (fullest === undefined) return undefined;
  for (const [[brokerId, brokerAddress]] of state.loads.range()) {
    const same = live.filter(({ owner }) => owner.brokerId === brokerId);
    if (same[0]?.owner.brokerAddress === brokerAddress) continue;
    // A broker that has only changed its address keeps its partitions.
    return { from: { brokerId, brokerAddress }, to: same.length > 0 ? same : live, limit: BATCH_SIZE };
  }
  if (others.every(({ count }) => count >= fullest.count - 1)) return undefined;
  const share = Math.ceil(live.reduce((sum, { count }) => sum + count, 0) / live.length);
  return { from: fullest.owner, to: others, limit: Math.min(Math.max(fullest.count - share, 1), BATCH_SIZE) };
}

/** Counts one more partition for the candidate that has the fewest. */
function pickOwner(state: WritableTables<typeof tables>, candidates: Load[]): Owner {
  const least = candidates.reduce((a, b) => (b.count < a.count ? b : a));
  least.count += 1;
  addLoad(state, least.owner, 1);
  return least.owner;
}

function addLoad(
  { loads }: WritableTables<typeof tables>,
  { brokerId, brokerAddress }: Owner,
  change: number,
): void {
  const count = (loads.get([brokerId, brokerAddress]) ?? 0) + change;
  if (count === 0) loads.delete([brokerId, brokerAddress]);
  else loads.put([brokerId, brokerAddress], count);
}
