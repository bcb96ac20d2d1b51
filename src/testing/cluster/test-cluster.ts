// A cluster of production nodes in one process, on a simulated clock, network and disk.

import type { NodeId } from "../../raft/core/types.js";
import type { InitialMember } from "../../raft/runtime/bootstrap/initialize.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { isMember } from "../../raft/runtime/membership/membership.js";
import { completeTickInterval } from "../../raft/runtime/options.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import { nodeIds, requireInteger } from "../arguments.js";
import type { MemoryNetwork } from "../memory-network.js";
import type { MachineDriver, OpenMachine, Releases } from "./machine-driver.js";
import { NodeProcess, type TestNodeOptions } from "./node-process.js";
import { TestReplica } from "./test-replica.js";
import { addressOf, World } from "./world.js";

export interface ClusterSettings<N> extends TestNodeOptions {
  /** The number of voters. Their ids start at 1. Default: 3. */
  readonly size?: number | undefined;
  /** Determines every random choice, such as election timeouts. Default: 1. */
  readonly seed?: number | undefined;
  /** The simulated duration of one tick. Default: 100. */
  readonly tickIntervalMs?: number | undefined;
  /** Called after every start and restart of a node. Start your background work here, such as `whileLeader` tasks. */
  readonly onOpen?: ((node: N) => void) | undefined;
}

/** A membership change is retried for this many ticks. */
const MEMBERSHIP_TICKS = 200;
const ELECTION_TICKS = 500;

/** Created by `testCluster`. Simulated time advances only while one of its methods, or a call on one of its nodes, is in flight. */
export class TestCluster<N> implements AsyncDisposable {
  readonly #world: World;
  readonly #releases: Releases<N>;
  /** The nodes that start with `upgradeFrom`. */
  readonly #outdated = new Set<NodeId>();
  readonly #settings: ClusterSettings<N>;
  /** The latest run of every node that has been started. */
  readonly #processes = new Map<NodeId, NodeProcess>();
  readonly #nodes = new Map<NodeId, N>();

  private constructor(releases: Releases<N>, settings: ClusterSettings<N>, world: World) {
    this.#releases = releases;
    this.#settings = settings;
    this.#world = world;
  }

  /** Starts the nodes and waits for a leader. @hidden */
  static async start<N>(
    releases: Releases<N>,
    settings: ClusterSettings<N>,
    world = new World(
      requireInteger("seed", settings.seed ?? 1, 0),
      completeTickInterval(settings.tickIntervalMs),
    ),
  ): Promise<TestCluster<N>> {
    const cluster = new TestCluster(releases, settings, world);
    const members = nodeIds(settings.size ?? 3).map((id) => ({ id, address: addressOf(id) }));
    if (releases.previous !== undefined) for (const { id } of members) cluster.#outdated.add(id);
    try {
      for (const { id } of members) await cluster.#start(id, members);
      await cluster.leader();
      await cluster.#awaitMigrations();
    } catch (error) {
      await cluster.close();
      throw error;
    }
    return cluster;
  }

  /** The network between the nodes. Set its `filter` to inspect or drop single messages. */
  get network(): MemoryNetwork {
    return this.#world.network;
  }

  /** The simulated wall-clock time, in milliseconds since 1970. It starts on 1 January 2030. */
  get now(): number {
    return this.#world.now;
  }

  /** The most recent starts, crashes, partitions, elections, snapshots and membership changes, one line each. */
  get events(): readonly string[] {
    return this.#world.trace.tail(1_000);
  }

  /** The running nodes, ordered by id. */
  get nodes(): readonly N[] {
    return [...this.#processes.keys()].flatMap((id) => this.#nodes.get(id) ?? []);
  }

  /** @throws RangeError if the node does not exist or is down. */
  node(id: NodeId | number): N {
    const node = this.#nodes.get(this.#process(id).id);
    if (node === undefined) throw new RangeError(`node ${id} is down: call cluster.restart(${id}) first`);
    return node;
  }

  /** Advances the time until a majority follows one leader, and returns that leader. */
  async leader(): Promise<N> {
    let leader: RaftNode | undefined;
    const hasLeader = (): boolean => {
      leader = this.#world.leader();
      return leader !== undefined;
    };
    await this.#until(hasLeader, "there is no leader with a majority", ELECTION_TICKS);
    return this.node(leader?.id ?? 0n);
  }

  /**
   * Advances the time by `ticks` ticks. With 0, it only finishes the work that needs no time.
   * @throws Error if a node has failed, for example because its state machine threw. Crash or restart that node to continue.
   */
  async tick(ticks = 1): Promise<void> {
    const durationMs = requireInteger("ticks", ticks, 0) * this.#world.tickIntervalMs;
    await this.#world.time.advanceUntil(() => this.#failed() !== undefined, durationMs);
    this.#throwIfFailed();
  }

  /** Advances the time until `condition` holds. @throws Error after `maxTicks` ticks, by default 3,000; otherwise as `tick`. */
  until(condition: () => boolean, maxTicks?: number): Promise<void> {
    return this.#until(condition, "the condition is still false", maxTicks);
  }

  /** Advances the time until `work` settles, and returns its result. @throws Error after `maxTicks` ticks, by default 3,000. */
  run<T>(work: PromiseLike<T>, maxTicks?: number): Promise<T> {
    return this.#world.run(work, maxTicks);
  }

  /** Drops all messages between different groups, until `heal`. Nodes that are not listed form one more group. */
  partition(...groups: readonly (readonly (NodeId | number)[])[]): void {
    this.network.partition(...groups.map((group) => group.map((id) => this.#process(id).id)));
    this.#world.note("network", `partitioned: ${groups.map((group) => `[${group.join(", ")}]`).join(" ")}`);
  }

  /** Removes all partitions and the network's filter. */
  heal(): void {
    this.network.heal();
    this.#world.note("network", "healed");
  }

  /**
   * Kills a node. Writes that are not durable are lost, and its calls in flight reject with `outcomeUnknown`. Its state machine is
   * closed to free its resources, but what that writes to `dir` or `storage` is lost too.
   */
  crash(id: NodeId | number): void {
    const process = this.#process(id);
    this.#nodes.delete(process.id);
    process.crash();
  }

  /** Crashes a node if it is running, and starts it from its durable data with a new state machine once the old one is closed. */
  async restart(id: NodeId | number): Promise<N> {
    this.crash(id);
    const previous = this.#process(id);
    return this.#start(previous.id, previous);
  }

  /** Restarts a node with `machine`. The leader enables the new version a few ticks after the last member has been upgraded. */
  async upgrade(id: NodeId | number): Promise<N> {
    this.#outdated.delete(this.#changeRelease(id, "upgraded"));
    return this.restart(id);
  }

  /** Restarts a node with `upgradeFrom`. As in production, the node fails if a newer version has been enabled. */
  async downgrade(id: NodeId | number): Promise<N> {
    this.#outdated.add(this.#changeRelease(id, "downgraded"));
    return this.restart(id);
  }

  /**
   * Starts a node with the next unused id, adds it as a learner, and promotes it unless `learner` is true. It runs `upgradeFrom` if
   * any running node does.
   */
  async add({ learner = false }: { readonly learner?: boolean | undefined } = {}): Promise<N> {
    const id = BigInt(this.#processes.size + 1);
    if ([...this.#outdated].some((other) => this.#nodes.has(other))) this.#outdated.add(id);
    const node = await this.#start(id, undefined);
    await this.#changeMembership((leader) => leader.addLearner(id, addressOf(id)));
    if (!learner) await this.#changeMembership((leader) => leader.promote(id));
    return this.#nodes.get(id) ?? node;
  }

  /** Removes a node from the membership and stops it. A leader transfers its leadership first. */
  async remove(id: NodeId | number): Promise<void> {
    const removed = this.#process(id).id;
    await this.#changeMembership(async (leader) => {
      if (isMember(leader.membership, removed)) await leader.removeNode(removed, { handOver: true });
    });
    this.crash(removed);
  }

  /** Stops all nodes, closes their state machines, and deletes each `dir`. The cluster holds no sockets or real timers. */
  async close(): Promise<void> {
    for (const id of this.#processes.keys()) this.crash(id);
    const { time } = this.#world;
    const processes = [...this.#processes.values()];
    for (const { closed } of processes) time.hold("the state machine's close", closed);
    try {
      await time.advanceUntil(() => true, 0);
    } finally {
      for (const { folder } of processes) folder.remove();
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** A new cluster begins with the oldest definition of its machine, but tests are written against the newest. */
  async #awaitMigrations(): Promise<void> {
    const machines = this.nodes.flatMap((node) => (node instanceof TestReplica ? [node.machine] : []));
    const isMigrated = (): boolean =>
      machines.every(
        ({ definition, machine, database }) => definition === machine && !database?.needsPrevious,
      );
    const failure = (): Error | undefined =>
      machines.find((machine) => machine.migrationFailure)?.migrationFailure;
    if (!isMigrated()) await this.until(() => isMigrated() || failure() !== undefined);
    if (!isMigrated()) throw failure();
  }

  #changeRelease(id: NodeId | number, event: string): NodeId {
    if (this.#releases.previous === undefined)
      throw new TypeError("this cluster has only one release: pass the earlier one as `upgradeFrom`");
    const process = this.#process(id);
    this.#world.note(`node ${id}`, event);
    return process.id;
  }

  async #start(id: NodeId, origin: NodeProcess | readonly InitialMember[] | undefined): Promise<N> {
    const world = this.#world;
    const process = new NodeProcess(id, world, this.#settings, origin);
    this.#processes.set(id, process);
    const start = async (): Promise<N> => {
      const { next, previous = next } = this.#releases;
      const opening = openMachine(this.#outdated.has(id) ? previous : next, process);
      world.time.hold("the state machine's factory", opening);
      const machine = await opening;
      const node = machine.connect(process, await process.start(machine.stateMachine));
      this.#nodes.set(id, node);
      this.#settings.onOpen?.(node);
      return node;
    };
    try {
      return await world.run(start());
    } catch (error) {
      this.crash(id);
      throw error;
    }
  }

  /** Retries while there is no leader, a learner has not caught up, or the outcome is unknown. `change` must be idempotent. */
  async #changeMembership(change: (leader: RaftNode) => Promise<unknown>): Promise<void> {
    const world = this.#world;
    const untilMs = world.time.nowMs + MEMBERSHIP_TICKS * world.tickIntervalMs;
    for (;;) {
      try {
        const leader = world.leader();
        if (leader === undefined) throw new RaftNodeError("noLeader", "there is no leader with a majority");
        await world.run(change(leader));
        return;
      } catch (error) {
        if (!(error instanceof RaftNodeError) || world.time.nowMs >= untilMs) throw error;
      }
      await this.tick();
    }
  }

  async #until(condition: () => boolean, problem: string, maxTicks: number | undefined): Promise<void> {
    await this.#world.until(() => this.#failed() !== undefined || condition(), problem, maxTicks);
    this.#throwIfFailed();
  }

  #failed(): NodeProcess | undefined {
    for (const process of this.#processes.values()) {
      if (process.failure !== undefined && this.#nodes.has(process.id)) return process;
    }
    return undefined;
  }

  #throwIfFailed(): void {
    const { id, failure } = this.#failed() ?? {};
    if (failure !== undefined)
      throw new Error(`node ${id} has failed: ${failure.message}`, { cause: failure });
  }

  #process(id: NodeId | number): NodeProcess {
    const process = this.#processes.get(BigInt(id));
    if (process !== undefined) return process;
    throw new RangeError(`there is no node ${id}: the ids are 1 to ${this.#processes.size}`);
  }
}

/** Two machines must not be open on one folder, and the new one must not find what the old one has flushed in its `close`. */
async function openMachine<N>(
  driver: MachineDriver<N>,
  { id, storage, folder, closed }: NodeProcess,
): Promise<OpenMachine<N>> {
  await closed;
  folder.rollBack();
  return driver.open(folder.contextFor(id, storage));
}
