// Runs one seed: groups are created and run under faults, and must converge and serve requests once the faults end.

import type { RaftNode } from "../../../src/raft/runtime/raft-node.js";
import { encodeSet } from "../../../src/store/kv/commands/kv-command.js";
import { Random } from "../../../src/testing/time/random.js";
import { Scheduler } from "../../../src/testing/time/scheduler.js";
import { Trace } from "../../../src/testing/time/trace.js";
import { ClusterLineage } from "./backups.js";
import { stackOf } from "./calls.js";
import { useClientTimeOf } from "./client/environment.js";
import { unmountAll } from "./disk/disk.js";
import { recordEffects } from "./effects.js";
import { Group, type GroupWorld } from "./group.js";
import { useTimeOf } from "./history-clock.js";
import { Machine } from "./machine.js";
import { Network } from "./network/network.js";
import { seedCrypto } from "./seeded-crypto.js";
import { drawSwarm, type Swarm } from "./swarm.js";

/** The election timeouts that a healed group may take to converge and serve requests. */
const LIVENESS_ELECTIONS = 80;
/** The election timeouts that an idle group may stay awake, and that it may then stay leaderless after losing its leader. */
const AWAKE_ELECTIONS = 10;
const LEADERLESS_ELECTIONS = 3;
const IDLE_DISTURBANCES = 6;
/** A stopping leader must have a successor before any follower's election timeout. */
const RESTART_TRANSFER_ELECTIONS = 0.5;
/** Allows earlier proposals to finish, and all writes to reach the disk. */
const STOPPING_ELECTIONS = 4;
/**
 * After leading for a minute, a leader transfers leadership if its disk hangs for an election timeout, or if the next check finds
 * it low on space.
 */
const LONG_LED_MS = 61_000;
const SPACE_CHECK_MS = 1_000;
const TRANSFER_ELECTIONS = 2;
const LOW_SPACE_BYTES = 200 * 1024 ** 2;
/** Covers the longest lease, the leader's grace period, and a change of leader. */
const LEASES_END_MS = 15_000;
/** A watcher may first need several nodes to report that its revision is compacted. */
const FOLLOWED_MS = 30_000;
/** How long faults are injected into a restored cluster. */
const RESTORED_MS = 8_000;

export interface Violation {
  readonly invariant: string;
  readonly what: string;
}

export interface Outcome {
  readonly seed: number;
  readonly violation: Violation | undefined;
  readonly traceHash: string;
  readonly traceLines: number;
  readonly simulatedMs: number;
  readonly events: number;
  readonly outcomes: ReadonlyMap<string, number>;
  readonly faults: readonly string[];
  readonly tail: readonly string[];
  readonly swarm: Swarm;
}

/** `theme` names a directed theme that the seed must follow. */
export async function simulate(seed: number, tailLines = 60, theme?: string): Promise<Outcome> {
  unmountAll();
  seedCrypto(seed);
  const simulation = new Simulation(seed, theme);
  await simulation.run();
  return simulation.outcome(tailLines);
}

function proposeAnything(node: RaftNode): void {
  node.propose(encodeSet("last", Buffer.from("word"))).catch(() => {});
}

class Simulation {
  readonly #random: Random;
  readonly #swarm: Swarm;
  readonly #scheduler: Scheduler;
  readonly #trace = new Trace();
  readonly #effects = recordEffects();
  /** Includes those that have not been split off yet. */
  #allGroups: readonly Group[];
  /** Groups whose machines have been destroyed. */
  readonly #lost: Group[] = [];
  readonly #lineage = new ClusterLineage();
  #violation: Violation | undefined;

  constructor(
    readonly seed: number,
    theme: string | undefined,
  ) {
    this.#random = new Random(seed);
    this.#swarm = drawSwarm(this.#random.fork("swarm"), seed, theme);
    this.#scheduler = new Scheduler(this.#random.fork("scheduler"));
    useTimeOf(this.#scheduler);
    useClientTimeOf(this.#scheduler);
    const world = this.#newWorld();
    const { groups } = this.#swarm;
    this.#allGroups = Array.from({ length: groups }, (_, at) =>
      groups === 1
        ? new Group(world, this.#random, undefined, this.#lineage)
        : new Group(world, this.#random.fork(`group ${at}`), at + 1, new ClusterLineage()),
    );
  }

  get #groups(): readonly Group[] {
    return this.#allGroups.filter(({ exists }) => exists);
  }

  /** Creates a world with its own machines and network. */
  #newWorld(): GroupWorld {
    const network = new Network(this.#scheduler, this.#random.fork("network"), this.#trace);
    const machines = new Map<bigint, Machine>();
    return {
      scheduler: this.#scheduler,
      trace: this.#trace,
      swarm: this.#swarm,
      network,
      machine: (id: bigint) => this.#machine(id, network, machines),
      groupOf: (id) => this.#allGroups[Number(id) - 1],
      violated: (invariant: string, what: string) => this.#violated(invariant, what),
    };
  }

  async run(): Promise<void> {
    process.on("unhandledRejection", this.#thrown);
    try {
      await this.#prepare(Promise.all(this.#allGroups.map((group) => group.begin())));
      await this.#injectFaultsAndHeal(this.#swarm.safetyMs);
      for (let restores = 0; restores < this.#swarm.restores; restores += 1) await this.#restore();
    } finally {
      process.off("unhandledRejection", this.#thrown);
    }
  }

  async #injectFaultsAndHeal(faultsMs: number): Promise<void> {
    await this.#runUntil(this.#scheduler.nowMs + faultsMs);
    if (this.#violation !== undefined) return;
    this.#trace.add("nemesis", "stops, and heals all faults");
    for (const group of this.#allGroups) group.nemesis.stop();
    await this.#converge();
    if (this.#violation !== undefined) return;
    for (const group of this.#groups) group.checkHistory();
  }

  /** Destroys the cluster, and starts a new one from a random backup. */
  async #restore(): Promise<void> {
    const { backups, clusters } = this.#lineage;
    if (this.#violation !== undefined || backups.length === 0) return;
    for (const group of this.#groups) group.end();
    this.#lost.push(...this.#groups);
    const backup = this.#random.pick(backups);
    this.#trace.add("operator", `restores a backup of revision ${backup.state.revision}`);
    const group = new Group(this.#newWorld(), this.#random.fork("restored"), clusters + 1, this.#lineage);
    this.#allGroups = [group];
    group.history.count("restored");
    await this.#prepare(group.beginWith(backup));
    await this.#injectFaultsAndHeal(RESTORED_MS);
  }

  /** Writing a folder also waits for the real event loop, so the scheduler may be idle meanwhile. */
  async #prepare(beginning: Promise<unknown>): Promise<void> {
    let hasStarted = false;
    void beginning.then(() => {
      hasStarted = true;
    });
    while (!hasStarted && this.#violation === undefined) await this.#runUntil(this.#scheduler.nowMs + 1);
  }

  outcome(tailLines: number): Outcome {
    const groups = [...this.#lost, ...this.#groups];
    const outcomes = new Map(this.#effects);
    for (const { history } of groups) {
      for (const [what, times] of history.outcomes) outcomes.set(what, (outcomes.get(what) ?? 0) + times);
    }
    return {
      seed: this.seed,
      violation: this.#violation,
      traceHash: this.#trace.digest(),
      traceLines: this.#trace.lines,
      simulatedMs: this.#scheduler.nowMs,
      events: this.#scheduler.eventCount,
      outcomes,
      faults: [...new Set(groups.flatMap(({ nemesis }) => [...nemesis.used]))],
      tail: this.#trace.tail(tailLines),
      swarm: this.#swarm,
    };
  }

  #machine(id: bigint, network: Network, machines: Map<bigint, Machine>): Machine {
    const known = machines.get(id);
    if (known !== undefined) return known;
    const world = {
      scheduler: this.#scheduler,
      network,
      random: this.#random,
      lostAfterMs: this.#swarm.sleeps ? this.#electionMs : undefined,
      maxTurns: this.#swarm.maxTurns,
    };
    const machine = new Machine(id, world, machines);
    machines.set(id, machine);
    return machine;
  }

  get #electionMs(): number {
    return this.#swarm.electionTick * this.#swarm.tickIntervalMs;
  }

  async #runUntil(endMs: number, isDone: () => boolean = () => false): Promise<boolean> {
    while (this.#violation === undefined) {
      this.#trace.at(this.#scheduler.nowMs);
      try {
        if (!(await this.#scheduler.step(endMs))) return false;
      } catch (error) {
        this.#thrown(error);
      }
      const { current } = this.#scheduler;
      if (current !== undefined) {
        for (const { hosts } of this.#allGroups)
          for (const host of hosts) if (host.process === current) host.inspect();
      }
      if (isDone()) return true;
    }
    return false;
  }

  /** Liveness: within a bounded time all members agree, and every key can be written and read everywhere. */
  async #converge(): Promise<void> {
    const endMs = this.#scheduler.nowMs + LIVENESS_ELECTIONS * this.#electionMs;
    let agreed = false;
    while (this.#violation === undefined && !agreed && this.#scheduler.nowMs < endMs) {
      await this.#runUntil(this.#scheduler.nowMs + this.#electionMs / 2);
      agreed = this.#groups.map((group) => group.repair()).every(Boolean);
    }
    if (!agreed)
      this.#violatedLiveness(`the groups did not converge within ${LIVENESS_ELECTIONS} election timeouts`);
    if (this.#swarm.sleeps) await this.#loseSleepingLeader();
    else await this.#restartLeader();
    let serving = this.#groups.length;
    for (const group of this.#groups) {
      void group.serveEverything().then(() => {
        serving -= 1;
      });
    }
    const served = await this.#runUntil(endMs + 20 * this.#electionMs, () => serving === 0);
    const unserved = this.#groups.flatMap((group) => group.unserved ?? []).join(", ");
    if (!served)
      this.#violatedLiveness(`the groups converged, but a client could not write and read ${unserved}`);
    await this.#expectLeasesExpire();
    await this.#expectWatchersCatchUp();
    await this.#failDiskOfLeader();
    if (this.#swarm.sleeps) await this.#disturbIdleMachines();
  }

  /** Once writes have stopped, every watcher's copy must catch up with the store. */
  async #expectWatchersCatchUp(): Promise<void> {
    const behind = () => this.#groups.flatMap(({ copiesBehind }) => copiesBehind);
    const haveCaughtUp = (): boolean => behind().length === 0;
    if (this.#violation !== undefined || haveCaughtUp()) return;
    if (await this.#runUntil(this.#scheduler.nowMs + FOLLOWED_MS, haveCaughtUp)) return;
    if (this.#violation !== undefined) return;
    const what = behind().map((copy) => copy.report());
    this.#violated("watchers catch up", what.join("\n"));
  }

  /** Without renewals, every lease must expire, and its keys must be deleted. */
  async #expectLeasesExpire(): Promise<void> {
    const haveEnded = (): boolean => this.#groups.every(({ leasesLeft }) => leasesLeft.length === 0);
    if (this.#violation !== undefined || haveEnded()) return;
    const ended = await this.#runUntil(this.#scheduler.nowMs + LEASES_END_MS, haveEnded);
    if (ended || this.#violation !== undefined) return;
    const left = this.#groups.flatMap(({ leasesLeft }) => leasesLeft).join("; ");
    this.#violated("leases expire", `still present after ${LEASES_END_MS} ms: ${left}`);
  }

  /** Restarts the leader gracefully, as a rolling upgrade does. Clients must not have to wait for an election. */
  async #restartLeader(): Promise<void> {
    const [group] = this.#groups;
    const stopped = group?.leader;
    // With priorities, a node that others outrank may refuse the transfer.
    if (group === undefined || stopped === undefined || group.voterCount < 2 || this.#swarm.priorities)
      return;
    stopped.stop();
    const isReplaced = (): boolean => group.leader !== undefined && group.leader !== stopped;
    if (!(await this.#happensWithin(RESTART_TRANSFER_ELECTIONS, isReplaced))) {
      this.#violatedLiveness(`node ${stopped.id} was asked to stop, and did not transfer leadership`);
    }
    if (!(await this.#happensWithin(STOPPING_ELECTIONS, () => stopped.state === "down"))) {
      this.#violatedLiveness(`node ${stopped.id} was asked to stop, but is still running`);
    }
    stopped.start();
  }

  /** A leader with a bad disk must transfer leadership, so that clients do not wait for that disk. */
  async #failDiskOfLeader(): Promise<void> {
    const [group] = this.#groups;
    const { sleeps, priorities, failsLeadersDisk } = this.#swarm;
    if (!failsLeadersDisk || group === undefined) return;
    const before = group.leader;
    if (this.#violation !== undefined || before === undefined || sleeps || priorities) return;
    const term = before.up?.node.term;
    const hangs = this.#random.chance(0.5);
    if (!hangs) await this.#runUntil(this.#scheduler.nowMs + LONG_LED_MS);
    const { up, disk, id } = before;
    if (up?.node.isLeader !== true || up.node.term !== term)
      return this.#violatedLiveness(`node ${id} has lost its leadership without a fault`);
    // A successor needs a majority whose disks respond.
    if (hangs ? !group.survivesOne : group.voterCount < 2) return;
    Object.assign(disk.health, hangs ? { hanging: true } : { freeBytes: LOW_SPACE_BYTES });
    // Only a write reveals that a disk hangs.
    this.#scheduler.soon(up.process, () => proposeAnything(up.node));
    const limitMs = SPACE_CHECK_MS + TRANSFER_ELECTIONS * this.#electionMs;
    const isReplaced = (): boolean => group.leader !== undefined && group.leader !== before;
    if (await this.#runUntil(this.#scheduler.nowMs + limitMs, isReplaced)) return;
    this.#violatedLiveness(
      `the disk of node ${id} ${hangs ? "hangs" : "is low on space"}, but the node still leads`,
    );
  }

  /** Idle groups must sleep. If their leader's machine then dies, they must soon elect another leader. */
  async #loseSleepingLeader(): Promise<void> {
    const areAsleep = (): boolean => this.#groups.every(({ isAsleep }) => isAsleep);
    const haveLeaders = (): boolean => this.#groups.every(({ leader }) => leader !== undefined);
    if (!(await this.#happensWithin(AWAKE_ELECTIONS, areAsleep))) {
      this.#violatedLiveness(`an idle group is still awake after ${AWAKE_ELECTIONS} election timeouts`);
    }
    await this.#runUntil(this.#scheduler.nowMs + this.#random.between(0, 2) * this.#electionMs);
    const lost = this.#groups[0]?.leader;
    if (lost === undefined || this.#groups.some(({ survivesOne }) => !survivesOne)) return;
    lost.crash("killed while its groups sleep");
    // A low-priority candidate is rejected, and without pre-vote it disrupts the others.
    const elections = this.#swarm.priorities ? AWAKE_ELECTIONS : LEADERLESS_ELECTIONS;
    if (!(await this.#happensWithin(elections, haveLeaders))) {
      this.#violatedLiveness(
        `a sleeping group has no leader ${elections} election timeouts after it lost one`,
      );
    }
    lost.start();
  }

  /** Machines go, freeze and return in any order. Without a further call, every group must get a leader, catch up and sleep. */
  async #disturbIdleMachines(): Promise<void> {
    const random = this.#random.fork("idle machines");
    const hosts = this.#groups.flatMap((group) => [...group.hosts].filter(({ up }) => up !== undefined));
    const machines = [...new Set(hosts.map(({ machine }) => machine))];
    const bringBack = (machine: Machine): void => {
      machine.resume();
      machine.start();
    };
    const steps = [
      (machine: Machine) => machine.crash("killed while idle"),
      (machine: Machine) => machine.freeze(),
      bringBack,
    ];
    for (let step = 0; step < IDLE_DISTURBANCES && this.#violation === undefined; step += 1) {
      // The machines that are away miss this write.
      const up = random.pick(this.#groups).leader?.up;
      if (up !== undefined) this.#scheduler.soon(up.process, () => proposeAnything(up.node));
      random.pick(steps)(random.pick(machines));
      await this.#runUntil(this.#scheduler.nowMs + random.pick([0.1, 1, 3, 6]) * this.#electionMs);
    }
    for (const machine of machines) bringBack(machine);
    const haveSettled = (): boolean => this.#groups.every((group) => group.isAsleep && group.agrees());
    if (!(await this.#happensWithin(2 * AWAKE_ELECTIONS, haveSettled)))
      this.#violatedLiveness("an idle group has not caught up under one leader after its machines returned");
  }

  #happensWithin(elections: number, what: () => boolean): Promise<boolean> {
    const { groups, maxTurns = groups } = this.#swarm;
    const rounds = Math.ceil(groups / maxTurns);
    return this.#runUntil(this.#scheduler.nowMs + rounds * elections * this.#electionMs, what);
  }

  #violatedLiveness(what: string): void {
    if (this.#violation !== undefined) return;
    this.#violated("liveness", [what, ...this.#groups.map((group) => group.report())].join("\n"));
  }

  #violated(invariant: string, what: string): void {
    this.#violation ??= { invariant, what };
    this.#trace.add("VIOLATED", `${invariant}: ${what}`);
  }

  readonly #thrown = (error: unknown): void => {
    this.#violated("no uncaught errors", stackOf(error));
  };
}
