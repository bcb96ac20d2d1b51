// One simulated group: its nodes, clients, operator, faults and invariants.

import {
  isJoint,
  isMember,
  type Membership,
  memberIds,
} from "../../../src/raft/runtime/membership/membership.js";
import type { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import type { Random } from "../../../src/testing/time/random.js";
import type { Scheduler } from "../../../src/testing/time/scheduler.js";
import type { Trace } from "../../../src/testing/time/trace.js";
import { type Backup, BackupClient, type ClusterLineage, checkJumped, restore } from "./backups.js";
import { isOfBootstrap, otherMembers, writeInitialState } from "./bootstraps.js";
import { Application } from "./client/applications.js";
import { Connections } from "./client/connections.js";
import { Client, History, registersOf } from "./clients.js";
import { Flood } from "./flood.js";
import { Follower } from "./followers.js";
import { Holder, LockClaims } from "./holders.js";
import { addressOf, bootstrapMembership, CLUSTER_ID, Host } from "./host.js";
import { HostedProcess } from "./hosted/hosted-process.js";
import { Mover } from "./hosted/mover.js";
import { Replica } from "./hosted/replica.js";
import { INVARIANTS } from "./invariants/all.js";
import { Ledger } from "./ledger.js";
import { checkRegister, describeCall } from "./linearizability.js";
import type { Machine } from "./machine.js";
import { Nemesis } from "./nemesis.js";
import type { Network } from "./network/network.js";
import { Wiring } from "./network/transport.js";
import type { Observation, Observer, Run } from "./observation.js";
import { Operator } from "./operator.js";
import { DeliveredChanges, type StoreCopy } from "./store-copy.js";
import type { Swarm } from "./swarm.js";

/** The delay before non-members are retired, which is long enough for their state to have spread. */
const RETIRE_AFTER_MS = 3_000;

export interface GroupWorld {
  readonly scheduler: Scheduler;
  readonly trace: Trace;
  readonly network: Network;
  readonly swarm: Swarm;
  readonly machine: (id: bigint) => Machine;
  readonly groupOf: (id: bigint) => Group | undefined;
  readonly violated: (invariant: string, what: string) => void;
}

export class Group {
  readonly hosts: Host[] = [];
  readonly history = new History();
  readonly nemesis: Nemesis;
  /** The key that `serveEverything` is working on. */
  unserved: string | undefined;
  /** False until the split that creates it. */
  exists = true;
  readonly #wiring: Wiring;
  readonly #observers: readonly (readonly [string, Observer])[];
  readonly #clients: readonly Client[];
  /** Starts after the other clients have stopped. */
  readonly #lastClient: Client;
  readonly #holders: readonly Holder[];
  readonly #followers: readonly Follower[];
  readonly #applications: readonly Application[];
  readonly #operator: Operator;
  readonly #backupClient: BackupClient;
  readonly #flood: Flood | undefined;
  readonly #memberships: Membership[] = [];
  #repairedAtMs: number | undefined;
  /** The backup that the group began with, and the revision after its furthest jump so far. */
  #restored: { readonly backup: Backup; origin: bigint } | undefined;

  constructor(
    private readonly world: GroupWorld,
    private readonly random: Random,
    /** Undefined if this is the only group. */
    private readonly number: number | undefined,
    lineage: ClusterLineage,
  ) {
    const { swarm, network } = world;
    this.#wiring = new Wiring(network, swarm.inEnvelopes);
    lineage.clusters += 1;
    const ledger = new Ledger(lineage);
    this.#observers = Object.entries(INVARIANTS).map(([name, invariant]) => [name, invariant(ledger)]);
    const inside = {
      ...world,
      hosts: () => this.hosts,
      observe: (observation: Observation) => this.#observe(observation),
    };
    this.#operator = new Operator({ ...inside, addHost: () => this.#addHost() }, random.fork("operator"));
    const mover = new Mover(
      { ...inside, leader: () => this.leader, count: (what) => this.history.count(what) },
      random.fork("mover"),
    );
    this.nemesis = new Nemesis({ ...inside, operator: this.#operator, mover }, random.fork("nemesis"));
    const of = number === undefined ? "" : `${number}.`;
    this.#lastClient = new Client(`${of}last`, inside, this.history, random.fork("last client"));
    this.#clients = Array.from(
      { length: swarm.clients + swarm.watchers },
      (_, at) => new Client(`client-${of}${at + 1}`, inside, this.history, random.fork(`client ${at}`)),
    );
    const holderWorld = { ...inside, count: (what: string) => this.history.count(what) };
    const book = new LockClaims();
    this.#holders = Array.from(
      { length: swarm.holders },
      (_, at) => new Holder(`holder-${of}${at + 1}`, holderWorld, book, random.fork(`holder ${at}`)),
    );
    const changes = new DeliveredChanges();
    const shared = {
      connections: new Connections(inside, random.fork("connections")),
      history: this.history,
      book: new LockClaims(),
      changes,
    };
    this.#applications = Array.from(
      { length: swarm.applications },
      (_, at) => new Application(`program-${at + 1}`, inside, shared, random.fork(`program ${at}`)),
    );
    this.#followers = Array.from(
      { length: swarm.followers },
      (_, at) => new Follower(`follower-${at + 1}`, holderWorld, changes, random.fork(`follower ${at}`)),
    );
    const backupWorld = { ...holderWorld, acknowledgedRevision: () => this.history.acknowledgedRevision };
    this.#backupClient = new BackupClient(backupWorld, lineage, random.fork("keeper"));
    this.#flood = swarm.overloads ? new Flood(holderWorld, random.fork("flood")) : undefined;
  }

  async begin(): Promise<void> {
    const ids = this.#firstIds();
    const { oddBootstrap, machines } = this.world.swarm;
    if (machines !== undefined) return this.#beginHosted(machines, ids);
    if (oddBootstrap === "no state") return this.#beginWithState(ids);
    const isOdd = (id: bigint): boolean => oddBootstrap === "other members" && id === ids.at(-1);
    for (const id of ids) this.#addHost(isOdd(id) ? this.random.pick(otherMembers(ids, id)) : ids);
    this.#work();
  }

  /** Every machine gets a slot for a replica of every group. */
  async #beginHosted(machines: number, voters: readonly bigint[]): Promise<void> {
    const { scheduler, groupOf, violated } = this.world;
    const groupId = BigInt(this.number ?? 1);
    this.exists = groupId === 1n;
    const onSplit = (index: bigint, state: KvStateMachine): void => {
      const parent = this.#memberships
        .filter((each) => each.index < index)
        .sort((a, b) => Number(a.index - b.index))
        .at(-1);
      if (parent !== undefined) groupOf(groupId + 1n)?.splitOff(parent, state);
    };
    for (let id = 1n; id <= machines; id += 1n) {
      const host = this.#newHost(this.exists && voters.includes(id) ? voters : undefined);
      host.machine.hosted ??= new HostedProcess(host.machine, scheduler, host.logger());
      const world = { wiring: this.#wiring, random: this.random.fork(`replica ${id}`), onSplit, violated };
      host.replica = new Replica(groupId, host, host.machine.hosted, world);
    }
    // Lets the other groups add their slots first.
    await scheduler.sleep(0);
    for (const host of this.hosts) host.start();
    if (this.exists) this.#work();
  }

  /** @param parent the membership of the parent as of the split */
  splitOff(parent: Membership, state: KvStateMachine): void {
    if (this.exists) return;
    this.exists = true;
    this.history.count("split");
    this.#observe({ type: "splitOff", parent, index: state.appliedIndex });
    this.#takeOver(state);
    this.#work();
  }

  /** Starts as if after a split that the last member missed. */
  async #beginWithState(ids: readonly bigint[]): Promise<void> {
    for (const id of ids.slice(0, -1)) {
      const host = this.#newHost();
      const machine = await host.prepare((dir) => writeInitialState(dir, host, ids));
      if (id === ids[0]) this.#takeOver(machine);
      await machine.close();
    }
    this.#newHost(ids);
    for (const host of this.hosts) host.start();
    this.#work();
  }

  /** Starts as a new cluster, restored from a backup of an old one. */
  async beginWith(backup: Backup): Promise<void> {
    const ids = this.#firstIds();
    const members = new Map(ids.map((id) => [id, addressOf(id)]));
    this.#restored = { backup, origin: backup.state.revision };
    for (const nodeId of ids) {
      const member = { nodeId, members, clusterId: CLUSTER_ID };
      const machine = await this.#newHost().prepare((dir) => restore(dir, member, backup));
      if (nodeId === ids[0]) this.#takeOver(machine);
      await machine.close();
    }
    for (const host of this.hosts) host.start();
    this.#work();
  }

  /** Destroys the cluster. */
  end(): void {
    for (const user of [...this.#followers, this.#backupClient]) user.stop();
    this.#flood?.stop();
    for (const application of this.#applications) application.end();
    for (const host of this.hosts) host.retire("its cluster is destroyed");
  }

  #firstIds(): readonly bigint[] {
    return Array.from({ length: this.world.swarm.voters }, (_, at) => BigInt(at + 1));
  }

  /** Records the initial contents of the store as writes that overlap with no other call. */
  #takeOver(machine: KvStateMachine): void {
    const { history, world } = this;
    this.#observe({ type: "restored", machine });
    history.acknowledge(machine.revision, world.scheduler.nowMs);
    for (const register of registersOf(world.swarm)) {
      const { value } = register.read((key) => machine.get(key));
      const [started, ended] = [history.point(), history.point()];
      history.add(register.name, { operation: { kind: "write", value }, started, ended, client: "backup" });
    }
  }

  #work(): void {
    const { swarm } = this.world;
    this.#clients.forEach((client, at) => void (at < swarm.clients ? client.work() : client.watch()));
    for (const holder of this.#holders) void holder.work();
    for (const application of this.#applications) void application.work();
    for (const follower of this.#followers) void follower.work();
    if (swarm.newestFormat) void this.#operator.useNewestFormat(swarm.safetyMs / 2);
    if (swarm.restores > 0) void this.#backupClient.work();
    void this.#flood?.work();
    void this.nemesis.work();
  }

  /** Takes the next step towards a healthy group. Returns whether all members agree. */
  repair(): boolean {
    const { scheduler } = this.world;
    this.#flood?.stop();
    for (const host of this.hosts) host.start();
    if (!this.#operator.repair()) return false;
    this.#repairedAtMs ??= scheduler.nowMs;
    if (scheduler.nowMs - this.#repairedAtMs < RETIRE_AFTER_MS) return false;
    if (this.world.swarm.machines === undefined) this.#retireNonMembers();
    for (const user of [...this.#clients, ...this.#holders, ...this.#applications]) user.stop();
    return this.agrees();
  }

  /** Resolves when every key has been written and read. */
  async serveEverything(): Promise<void> {
    const { swarm, scheduler } = this.world;
    for (const register of registersOf(swarm)) {
      this.unserved = register.name;
      while (!(await this.#lastClient.write(register, false))) await scheduler.sleep(50);
      while (!(await this.#lastClient.read(register, false))) await scheduler.sleep(50);
    }
    this.unserved = undefined;
  }

  get leader(): Host | undefined {
    return this.#operator.leader();
  }

  get voterCount(): number {
    return this.leader?.up?.node.membership.voters.length ?? 0;
  }

  /** Whether the group keeps a majority after losing any one voter. */
  get survivesOne(): boolean {
    return this.voterCount > 2;
  }

  /** Describes the remaining leases and their keys. Without a leader, it reports that instead. */
  get leasesLeft(): readonly string[] {
    const leases = this.leader?.up?.machine.leases;
    if (leases === undefined) return ["there is no leader"];
    const lines = [...leases].map(
      ({ id, ttlMs, keys }) => `lease ${id} of ${ttlMs} ms with ${[...keys].join(", ")}`,
    );
    return lines.length === 0 && leases.keyCount > 0
      ? [`${leases.keyCount} keys attached to a missing lease`]
      : lines;
  }

  /** The clients' copies of the store that differ from the leader's state. */
  get copiesBehind(): readonly StoreCopy[] {
    const machine = this.leader?.up?.machine;
    const members = this.#members().flatMap((host) => host?.id ?? []);
    const connected = this.#applications.filter((each) => machine === undefined || each.knowsOneOf(members));
    const copies = [...this.#followers, ...connected].map(({ copy }) => copy);
    return copies.filter((copy) => machine === undefined || !copy.agreesWith(machine));
  }

  get isAsleep(): boolean {
    return this.#members().every((host) => host?.up?.node.status().asleep === true);
  }

  checkHistory(): void {
    this.history.close();
    for (const [key, calls] of this.history.byKey) {
      const verdict = checkRegister(calls);
      if (verdict.kind === "undecided")
        this.world.violated("every history is checked", `the calls on ${key} have too many possible orders`);
      if (verdict.kind !== "violation") continue;
      const words = [
        `the calls on ${key} are not linearizable; the longest valid order ends with`,
        ...verdict.longest.map((call) => `  ${describeCall(call)}`),
        "none of these calls can follow:",
        ...verdict.stuck.map((call) => `  ${describeCall(call)}`),
      ];
      this.world.violated("linearizability", words.join("\n"));
      return;
    }
  }

  report(): string {
    const lines = this.hosts.map(({ id, state, up }) => {
      if (up === undefined) return `node ${id} (${addressOf(id)}) is ${state}`;
      const status = up.node.status();
      const { role, term, leaderId, firstIndex, lastIndex, commit, applied, membership, space, progress } =
        status;
      const peers = progress.map(
        (peer) => `${peer.id}:${peer.state} ${peer.matched}<${peer.nextIdx}${peer.paused ? " paused" : ""}`,
      );
      return (
        `node ${id} ${status.state}${status.asleep ? " asleep" : ""} ${role} t${term} leader ${leaderId} ` +
        `log ${firstIndex}..${lastIndex} commit ${commit} applied ${applied} space ${space} ` +
        `members ${membership.voters.join()}|${membership.votersOutgoing.join()}|${membership.learners.join()} ` +
        `snapshot ${status.snapshotIndex} ${peers.join(", ")}`
      );
    });
    return [...(this.number === undefined ? [] : [`group ${this.number}`]), ...lines].join("\n");
  }

  #addHost(bootstrap?: readonly bigint[]): Host {
    const host = this.#newHost(bootstrap);
    host.start();
    return host;
  }

  #newHost(bootstrap?: readonly bigint[]): Host {
    const { scheduler, trace, swarm, violated, machine } = this.world;
    const id = BigInt(this.hosts.length + 1);
    const host = new Host(
      id,
      machine(id),
      {
        scheduler,
        trace,
        swarm,
        violated,
        group: this.number,
        random: this.random,
        wiring: this.#wiring,
        hosts: () => this.hosts,
        observe: (observation) => this.#observe(observation),
      },
      bootstrap === undefined ? undefined : bootstrapMembership(bootstrap),
    );
    this.hosts.push(host);
    return host;
  }

  /** Whether all members have the same leader and membership, and have applied the whole log. */
  agrees(): boolean {
    const leader = this.leader?.up;
    if (leader === undefined || isJoint(leader.node.membership)) return false;
    const { commit, lastIndex, membership } = leader.node.status();
    if (commit !== lastIndex) return false;
    return this.#members().every((host) => {
      const status = host?.up?.node.status();
      return (
        status !== undefined &&
        status.state === "running" &&
        status.leaderId === leader.run.id &&
        status.applied === commit &&
        status.membership.index === membership.index
      );
    });
  }

  /** Returns the members according to the leader, with undefined for a member that has no host. */
  #members(): readonly (Host | undefined)[] {
    const membership = this.leader?.up?.node.membership;
    if (membership === undefined) return [undefined];
    return memberIds(membership).map((id) => this.hosts.find((host) => host.id === id));
  }

  #retireNonMembers(): void {
    const membership = this.leader?.up?.node.membership;
    if (membership === undefined) return;
    for (const host of this.hosts) {
      if (isMember(membership, host.id) || host.state === "lost" || host.state === "retired") continue;
      host.retire("not a member");
    }
  }

  /** Several leaders may jump, and the last one goes furthest. No command is applied before its jump. */
  #followJump(run: Run, machine: KvStateMachine): void {
    if (this.#restored === undefined || machine.origin <= this.#restored.origin) return;
    this.#restored.origin = machine.origin;
    this.history.count("jump");
    checkJumped(run, machine, this.#restored.backup);
    this.#observe({ type: "restored", machine });
  }

  #observe(observation: Observation): void {
    if (observation.type === "installed") this.#followJump(observation.run, observation.machine);
    if (this.world.swarm.oddBootstrap !== undefined && isOfBootstrap(observation)) return;
    if (observation.type === "membership") this.#memberships.push(observation.membership);
    for (const [name, observer] of this.#observers) {
      const what = observer(observation);
      if (what !== undefined) this.world.violated(name, what);
    }
  }
}
