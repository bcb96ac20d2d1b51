// One node of the search, with its folder, its address and the real process that runs there.

import type { MachineGroupOptions } from "../../../src/database/server/machine-group.js";
import type { GroupId, NodeId } from "../../../src/raft/core/types.js";
import { type ApplyContext, MemoryStateMachine } from "../../../src/raft/runtime/memory-state-machine.js";
import type { StateMachine } from "../../../src/raft/runtime/ports/state-machine.js";
import type { EmbeddedNode } from "../../../src/server/embedded-node.js";
import type { GroupOptions } from "../../../src/server/group/group-options.js";
import type { MembersOption } from "../../../src/server/process/node-options.js";
import { embedRaftNode } from "../../../src/start/embed-raft-node.js";
import type { RaftHost } from "../../../src/start/raft-host.js";
import { startRaftHost } from "../../../src/start/start-raft-host.js";
import type { Logger } from "../../../src/util/logger.js";
import { HOST, Link } from "./link.js";
import { databaseReplica, type Replica, shardReplica, WORD_DATABASE } from "./replica.js";
import { Shard } from "./shard.js";

type ShardMachine = MemoryStateMachine<Shard>;

/** What a machine needs from its cluster. */
export interface Surroundings {
  readonly clusterId: string;
  /** Whether the nodes run `embedRaftNode` instead of `startRaftHost`. */
  readonly isSingleGroup: boolean;
  /** Whether the groups run a database, which cannot split. */
  readonly isDatabase: boolean;
  loggerOf(id: NodeId): Logger | undefined;
  /** The parent of each group that a split has created. */
  readonly parents: Map<GroupId, GroupId>;
  onTraffic(): void;
  onFatal(id: NodeId, error: Error): void;
}

/** Time is simulated, so long ticks cost nothing, and need the fewest messages. */
const TICK_MS = 400;
const ELECTION_TIMEOUT_MS = 2_000;
const TIMING = {
  tickIntervalMs: TICK_MS,
  raft: { electionTick: ELECTION_TIMEOUT_MS / TICK_MS, heartbeatTick: 1 },
  callBudget: { defaultDeadlineMs: 5_000 },
};

export class Machine {
  /** Set once the node is lost or was given up. It never runs again. */
  isGone = false;
  /** Whether the operator names it in --endpoints. */
  isEndpoint = false;
  /** Whether it has been down or slow since this was last reset. */
  wasTroubled = false;
  host: RaftHost<StateMachine> | undefined;
  link: Link | undefined;
  #single: EmbeddedNode<StateMachine> | undefined;
  /** The latest replica of each group that this node has opened. */
  readonly #opened = new Map<GroupId, Replica>();
  #lastReplicas: readonly Replica[] = [];

  constructor(
    readonly id: NodeId,
    public port: number,
    readonly folder: string,
    private readonly around: Surroundings,
  ) {}

  get address(): string {
    return `${HOST}:${this.port}`;
  }

  get isUp(): boolean {
    return this.link !== undefined;
  }

  /** The open replicas, or those that were open when the node stopped. */
  get replicas(): readonly Replica[] {
    const { host } = this;
    if (host !== undefined)
      return host.groups().flatMap(({ id }) => (host.group(id) && this.#opened.get(id)) ?? []);
    return this.#single === undefined ? this.#lastReplicas : [...this.#opened.values()];
  }

  replicaOf(group: GroupId): Replica | undefined {
    return this.replicas.find(({ groupId }) => groupId === group);
  }

  /** @param members the initial nodes, if this is one of them */
  async start(members?: MembersOption): Promise<void> {
    const { id, address: advertise, folder: dataDir, around } = this;
    const common = {
      id,
      dataDir,
      advertise,
      listen: `${HOST}:0`,
      clusterId: around.clusterId,
      logger: around.loggerOf(id),
      log: { freeBytes: async () => Number.MAX_SAFE_INTEGER },
    };
    const open = (replica: Replica): void => void this.#opened.set(replica.groupId, replica);
    const database: MachineGroupOptions<typeof WORD_DATABASE> = {
      ...TIMING,
      machine: WORD_DATABASE,
      onOpen: (group) => open(databaseReplica(group)),
    };
    const shard = (splitOff: (entry: ApplyContext, state: Buffer) => void): GroupOptions<ShardMachine> => ({
      ...TIMING,
      stateMachine: () => new MemoryStateMachine(new Shard(splitOff)),
      onOpen: (group) => open(shardReplica(group)),
    });
    let running: RaftHost<StateMachine> | EmbeddedNode<StateMachine>;
    if (around.isSingleGroup) {
      this.#single = await (around.isDatabase
        ? embedRaftNode({ ...common, ...database, members })
        : embedRaftNode({ ...common, ...shard(() => {}), members }));
      running = this.#single;
    } else {
      const options = { ...common, peers: members, electionTimeoutMs: ELECTION_TIMEOUT_MS };
      this.host = await (around.isDatabase
        ? startRaftHost({ ...options, machine: WORD_DATABASE, group: () => database })
        : startRaftHost<ShardMachine>({
            ...options,
            group: (parent, host) =>
              shard((entry, state) =>
                around.parents.set(host.splitGroup({ parent, entry, state }).child, parent),
              ),
          }));
      running = this.host;
    }
    void ("fatal" in running ? running : running.node).fatal.then((error) => around.onFatal(id, error));
    const link = new Link(running.address.port, () => around.onTraffic());
    await link.listen(this.port);
    this.link = link;
  }

  /** A killed node hears nothing from its peers while it closes, so it cannot hand anything over. */
  async stop(isKilled = false): Promise<void> {
    const { link, replicas } = this;
    const running = this.host ?? this.#single;
    this.#lastReplicas = replicas;
    this.wasTroubled = true;
    this.link = this.host = this.#single = undefined;
    if (isKilled) link?.close();
    await running?.close();
    link?.close();
  }
}
