// The machines of one run, and the truth about their groups, which the search reads from their memory.

import { join } from "node:path";
import type { GroupId, NodeId } from "../../../src/raft/core/types.js";
import { NodeRemoved } from "../../../src/raft/runtime/errors.js";
import { isMember, type Membership } from "../../../src/raft/runtime/membership/membership.js";
import type { Random } from "../../../src/testing/time/random.js";
import type { Logger } from "../../../src/util/logger.js";
import { isMajorityOfBoth } from "../simulation/invariants/majorities.js";
import { Machine, type Surroundings } from "./machine.js";
import type { Replica } from "./replica.js";

/** A broken promise of the product, as opposed to a bug of the search. */
export class Violation extends Error {
  override readonly name = "Violation";
}

export interface ClusterOptions {
  readonly dir: string;
  /** The ports that machines may use. */
  readonly ports: readonly number[];
  readonly random: Random;
  readonly isSingleGroup: boolean;
  readonly isDatabase: boolean;
  readonly note: (line: string) => void;
  readonly loggerOf: (id: NodeId) => Logger | undefined;
}

export class Cluster implements Surroundings {
  readonly parents = new Map<GroupId, GroupId>();
  clusterId = "cluster-1";
  readonly isSingleGroup: boolean;
  readonly isDatabase: boolean;
  readonly loggerOf: Surroundings["loggerOf"];
  onTraffic = (): void => {};
  /** The first fatal error of a node. No fault of the search should cause one. */
  fatal: Violation | undefined;
  readonly #all: Machine[] = [];
  #renamed = 1;

  constructor(private readonly options: ClusterOptions) {
    this.isSingleGroup = options.isSingleGroup;
    this.isDatabase = options.isDatabase;
    this.loggerOf = options.loggerOf;
  }

  get machines(): Machine[] {
    return this.#all.filter(({ isGone }) => !isGone);
  }

  get running(): Machine[] {
    return this.machines.filter(({ isUp }) => isUp);
  }

  /** Whether a replica knows its leader only at a former address. */
  get hasMissedMove(): boolean {
    return this.membersOn(this.running).some(({ node: { leaderId = 0n, membership } }) => {
      const known = membership.addresses.get(leaderId);
      return known !== undefined && known !== this.find(leaderId)?.address;
    });
  }

  find(id: NodeId | string): Machine | undefined {
    return this.machines.find((machine) => `${machine.id}` === `${id}`);
  }

  onFatal(id: NodeId, error: Error): void {
    this.fatal ??= new Violation(`node ${id} has failed: ${error.message}`);
  }

  /** Returns a port that no machine has now. It is often one that a former machine had. */
  freePort(): number {
    const { ports, random } = this.options;
    const free = ports.filter((port) => this.machines.every((machine) => machine.port !== port));
    const used = free.filter((port) => this.#all.some((machine) => machine.port === port));
    return random.pick(used.length > 0 && random.chance(0.4) ? used : free);
  }

  /** Returns a machine with a new id and an empty folder, which is not started yet. */
  add(port = this.freePort()): Machine {
    const id = BigInt(this.#all.length + 1);
    const machine = new Machine(id, port, join(this.options.dir, `node-${id}`), this);
    this.#all.push(machine);
    return machine;
  }

  newClusterId(): string {
    this.#renamed += 1;
    return `cluster-${this.#renamed}`;
  }

  async start(machine: Machine): Promise<void> {
    if (machine.isUp) return;
    this.options.note(`start node ${machine.id} at ${machine.address}`);
    await machine.start().catch((error: Error) => {
      if (!(error instanceof NodeRemoved) || this.membersOn([machine]).length > 0)
        throw new Violation(`node ${machine.id} does not start: ${error.message}`);
      machine.isGone = true;
    });
  }

  async giveUp(machine: Machine): Promise<void> {
    await machine.stop(true);
    machine.isGone = true;
  }

  /** Returns the newest membership of each group that any machine has, running or not. */
  memberships(): Map<GroupId, Membership> {
    const newest = new Map<GroupId, Membership>();
    for (const { groupId, node } of this.machines.flatMap(({ replicas }) => replicas)) {
      const { membership } = node;
      if (membership.voters.length > 0 && membership.index > (newest.get(groupId)?.index ?? -1n))
        newest.set(groupId, membership);
    }
    return newest;
  }

  /** Returns the replicas on these machines that are still members of their groups. */
  membersOn(machines: readonly Machine[]): Replica[] {
    const memberships = this.memberships();
    return machines.flatMap(({ id, replicas }) =>
      replicas.filter(({ groupId }) => {
        const membership = memberships.get(groupId);
        return membership !== undefined && isMember(membership, id);
      }),
    );
  }

  /** Returns the groups that have no majority on these machines. */
  groupsWithoutMajorityOn(machines: readonly Machine[]): GroupId[] {
    return [...this.memberships()].flatMap(([group, { voters, votersOutgoing }]) => {
      const ids = machines.filter((machine) => machine.replicaOf(group) !== undefined).map(({ id }) => id);
      return isMajorityOfBoth({ voters, votersOutgoing }, new Set(ids)) ? [] : [group];
    });
  }

  /** Returns the groups that have no member on these machines. A new one that has received nothing does not know that it is one. */
  groupsWithoutMemberOn(machines: readonly Machine[]): GroupId[] {
    const informed = this.membersOn(machines).filter(({ node }) => node.membership.voters.length > 0);
    const present = informed.map(({ groupId }) => groupId);
    return [...this.memberships().keys()].filter((group) => !present.includes(group));
  }

  describe(): string[] {
    return this.machines.map(({ id, isUp, address, replicas }) => {
      const groups = replicas.map(({ groupId, node: { membership, isLeader } }) => {
        const { voters, votersOutgoing, learners, index } = membership;
        return `${groupId}${isLeader ? "*" : ""} [${voters}|${votersOutgoing}|${learners}]@${index}`;
      });
      return `node ${id} at ${address}${isUp ? "" : ", down"}: ${groups.join("  ")}`;
    });
  }
}
