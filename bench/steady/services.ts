// Starts the node that a load runs on, and provides its write.

import { z } from "zod";
import { defineDatabase, embedRaftNode, MemoryStateMachine, table } from "../../src/index.js";
import type { StateMachine } from "../../src/raft/runtime/ports/state-machine.js";
import type { RaftNode } from "../../src/raft/runtime/raft-node.js";
import { startRaftHost } from "../../src/start/start-raft-host.js";
import { PlacementClient } from "../../src/store/client/client.js";
import { startPlacementCenter } from "../../src/store/server.js";
import { sleep } from "../node/cluster.js";
import { BenchMachine } from "../node/machine.js";
import { type NodeSettings, PATIENT } from "../service/processes.js";
import { MIB, type SteadyLoad } from "./loads.js";

const GROUPS = 20;
const KEYS = 1_000;
const LEASES_PER_COMMAND = 50;
const TTL_MS = 1_000;
/** The default history would grow for its first million writes. */
const HISTORY_REVISIONS = 20_000;
const NO_LEADER_PAUSE_MS = 100;

export interface Service {
  /** The replica of each group. */
  readonly nodes: readonly RaftNode[];
  write(): Promise<unknown>;
  /** The store does not report the dead entries of its log. */
  deadEntries?(): number;
  leases?(): Promise<number>;
}

type NodeOptions = NodeSettings["node"] & { readonly listen: string };

export function startService(node: NodeOptions, load: SteadyLoad): Promise<Service> {
  const value = "v".repeat(load.bytes ?? 256);
  switch (load.service) {
    case "disk":
    case "memory":
      return startOwnMachine(node, load, Buffer.from(value));
    case "groups":
      return startGroups(node, load, Buffer.from(value));
    case "database":
    case "leases":
      return startDatabase(node, load, value);
    case "store":
      return startStore(node, value);
  }
}

function machineOf({ service, stateBytes = MIB }: SteadyLoad): StateMachine {
  if (service !== "memory") return new BenchMachine(stateBytes, true);
  const state = Buffer.alloc(stateBytes, 1);
  return new MemoryStateMachine({ apply: () => undefined, snapshot: () => state, restore: () => {} });
}

async function startOwnMachine(node: NodeOptions, load: SteadyLoad, command: Buffer): Promise<Service> {
  const { compaction = {}, quotaBytes } = load;
  const space = quotaBytes === undefined ? {} : { quotaBytes };
  const replica = await embedRaftNode({
    ...node,
    compaction,
    log: { space },
    stateMachine: () => machineOf(load),
  });
  return {
    nodes: [replica.node],
    write: () => replica.write(command, PATIENT),
    deadEntries: () => replica.metrics().log.garbageKeys,
  };
}

/** Each process writes to the groups that it leads. */
async function startGroups(
  { members, ...node }: NodeOptions,
  load: SteadyLoad,
  command: Buffer,
): Promise<Service> {
  const { compaction = {} } = load;
  const host = await startRaftHost({
    ...node,
    peers: members,
    group: () => ({ stateMachine: () => machineOf(load), compaction }),
  });
  const ids = Array.from({ length: GROUPS }, (_, at) => at + 1);
  const groups = await Promise.all(ids.map((id) => host.createGroup({ id, members })));
  let written = 0;
  return {
    nodes: groups.map((group) => group.node),
    write: () => {
      const led = groups.filter((group) => group.node.isLeader);
      written += 1;
      return led[written % led.length]?.write(command, PATIENT) ?? sleep(NO_LEADER_PAUSE_MS);
    },
    deadEntries: () => host.metrics().log.garbageKeys,
  };
}

const database = defineDatabase({
  tables: { values: table<number, string>(), sessions: table<string, { epoch: bigint; value: string }>() },
  commands: {
    put: {
      input: z.object({ key: z.number(), value: z.string() }),
      apply: ({ values }, { key, value }) => values.put(key, value),
    },
    grant: {
      input: z.string(),
      apply({ sessions }, value, { index }) {
        for (let nth = 0; nth < LEASES_PER_COMMAND; nth += 1)
          sessions.put(`${index}/${nth}`, { epoch: index, value });
      },
    },
  },
  queries: { sessions: ({ sessions }) => sessions.count() },
  leases: { sessions: { ttlMs: TTL_MS } },
});

async function startDatabase(node: NodeOptions, load: SteadyLoad, value: string): Promise<Service> {
  const replica = await embedRaftNode({ ...node, machine: database });
  const { commands, queries } = replica;
  const service = { nodes: [replica.node], deadEntries: () => replica.metrics().log.garbageKeys };
  if (load.service === "leases") {
    return {
      ...service,
      write: () => commands.grant(value, PATIENT),
      leases: () => queries.sessions(undefined, PATIENT),
    };
  }
  let written = 0;
  const write = (): Promise<unknown> => {
    written += 1;
    return commands.put({ key: written % KEYS, value }, PATIENT);
  };
  return { ...service, write };
}

async function startStore(node: NodeOptions, value: string): Promise<Service> {
  const center = await startPlacementCenter({ ...node, limits: { historyRevisions: HISTORY_REVISIONS } });
  const client = new PlacementClient({ endpoints: node.members.map(({ address }) => address) });
  let written = 0;
  const write = (): Promise<unknown> => {
    written += 1;
    return client.set(`key-${written % KEYS}`, value, PATIENT);
  };
  return { nodes: [center.node], write };
}
