// Injects random faults from the seed's set, one after another, and heals them all at the end.

import { isMember, isVoter } from "../../../src/raft/runtime/membership/membership.js";
import type { Random } from "../../../src/testing/time/random.js";
import type { Scheduler } from "../../../src/testing/time/scheduler.js";
import type { Trace } from "../../../src/testing/time/trace.js";
import { DirectedFaults } from "./directed-faults.js";
import { HEALTHY_DISK } from "./disk/disk.js";
import { hasConfChangeAfter } from "./disk/log-contents.js";
import { tookEffect } from "./effects.js";
import type { Host } from "./host.js";
import type { Mover } from "./hosted/mover.js";
import { HEALTHY_NETWORK, type Network } from "./network/network.js";
import type { Operator } from "./operator.js";
import { type Fault, MAX_LEASE_SKEW, type Swarm } from "./swarm.js";

export interface NemesisWorld {
  readonly scheduler: Scheduler;
  readonly trace: Trace;
  readonly swarm: Swarm;
  readonly network: Network;
  readonly operator: Operator;
  readonly mover: Mover;
  readonly hosts: () => readonly Host[];
}

const DISK_FULL_BYTES = 200 * 1024 ** 2;
const DISK_EXHAUSTED_BYTES = 10 * 1024 ** 2;

export class Nemesis {
  #stopped = false;
  readonly #used = new Set<Fault>();
  readonly #directed: DirectedFaults;

  constructor(
    private readonly world: NemesisWorld,
    private readonly random: Random,
  ) {
    this.#directed = new DirectedFaults(world, random, () => this.#stopped);
  }

  get used(): ReadonlySet<Fault> {
    return this.#used;
  }

  async work(): Promise<void> {
    const { swarm, scheduler } = this.world;
    const faults = [...swarm.faults];
    if (faults.length === 0) return;
    if (swarm.machines !== undefined) void this.world.mover.moveUntil(() => this.#stopped);
    for (;;) {
      await scheduler.sleep(this.random.between(0, 2 * swarm.calmMs));
      if (this.#stopped) return;
      const fault = this.random.pick(faults);
      if (!this.#do(fault)) continue;
      this.#used.add(fault);
    }
  }

  /** Stops injecting faults, and heals those that can be healed. Lost machines stay lost. */
  stop(): void {
    this.#stopped = true;
    const { network } = this.world;
    network.heal();
    Object.assign(network.conditions, HEALTHY_NETWORK);
    for (const host of this.world.hosts()) {
      host.machine.resume();
      host.setClockRate(1);
      host.usesLeft = Number.POSITIVE_INFINITY;
      Object.assign(host.disk.health, HEALTHY_DISK);
      host.start();
    }
  }

  /** Returns false if the fault cannot be injected now. */
  #do(fault: Fault): boolean {
    const { network, operator, swarm, trace } = this.world;
    const host = this.#someHost();
    if (host === undefined) return false;
    switch (fault) {
      case "partition":
        return this.#partition();
      case "isolatedLeader":
        return this.#isolateLeader();
      case "oneWayCut": {
        const other = this.#someHost();
        if (other === undefined || other === host) return false;
        trace.add("nemesis", `cuts ${host.id}>${other.id}`);
        network.cut(host.id, other.id);
        return this.#later(() => network.heal(), 4_000);
      }
      case "rejectingFirewall":
        return this.#reject(this.random.chance(0.7) ? (operator.leader() ?? host) : host);
      case "loss":
        network.conditions.lossProbability = this.random.pick([0.01, 0.1, 0.3]);
        return this.#later(() => {
          network.conditions.lossProbability = 0;
        }, 3_000);
      case "duplication":
        network.conditions.duplicateProbability = this.random.pick([0.05, 0.4]);
        return this.#later(() => {
          network.conditions.duplicateProbability = 0;
        }, 5_000);
      case "slowNetwork":
        network.conditions.slowestMs = this.random.pick([50, 300, 1_500]);
        return this.#later(() => {
          network.conditions.slowestMs = 5;
        }, 3_000);
      case "slowLink": {
        const other = this.#someHost();
        if (other === undefined) return false;
        network.slowDown(host.id, other.id, this.random.pick([20, 200, 800]));
        return true;
      }
      case "crash":
        host.crash("killed");
        return this.#restartLater(host);
      case "stop":
        // The machine's other groups would have to stop too.
        if (swarm.groups > 1 || host.state !== "up") return false;
        host.stop(() => {
          tookEffect("graceful stop");
          this.#restartLater(host);
        });
        return true;
      case "crashInMidCall":
        host.usesLeft = this.random.int(1, 40);
        return this.#restartLater(host);
      case "freeze": {
        const { process } = host;
        if (process === undefined || process.frozen) return false;
        trace.add("nemesis", `freezes ${host.id}`);
        return this.#later(host.machine.freeze(), 3_000);
      }
      case "clockSkew":
        if (swarm.leaseReads) host.setClockRate(1 + this.random.between(-MAX_LEASE_SKEW, MAX_LEASE_SKEW));
        else host.setClockRate(this.random.pick([0.1, 0.5, 1, 1, 1.3, 3, 8]));
        trace.add("nemesis", `clock of ${host.id} runs at ${host.clockRate.toFixed(2)}`);
        return true;
      case "clockStop":
        host.setClockRate(0);
        trace.add("nemesis", `clock of ${host.id} stops`);
        return this.#later(() => host.setClockRate(1), 4_000);
      case "slowDisk":
        host.disk.health.slowestMs = this.random.pick([50, 400, 2_000]);
        host.disk.health.fastestMs = this.random.pick([0.2, 20, 100]);
        trace.add("nemesis", `disk of ${host.id} is slow`);
        return this.#later(() => {
          host.disk.health.slowestMs = 4;
          host.disk.health.fastestMs = 0.2;
        }, 5_000);
      case "failingDisk":
        host.disk.health.failing = true;
        trace.add("nemesis", `disk of ${host.id} fails`);
        return this.#restartLater(host);
      case "hangingDisk":
        host.disk.health.hanging = true;
        trace.add("nemesis", `disk of ${host.id} hangs`);
        return this.#later(() => {
          host.disk.health.hanging = false;
        }, 8_000);
      case "fullDisk":
        host.disk.health.freeBytes = this.random.pick([DISK_FULL_BYTES, DISK_EXHAUSTED_BYTES, 0]);
        trace.add("nemesis", `disk of ${host.id} has ${host.disk.health.freeBytes} bytes left`);
        this.#later(() => {
          host.disk.health.freeBytes = HEALTHY_DISK.freeBytes;
        }, 4_000);
        // With no free space, writes fail and the process exits.
        return this.#restartLater(host);
      case "damagedDisk":
        if (!this.#mayLose(host)) return false;
        host.crash("killed");
        host.damaged = host.disk.damage();
        return this.#restartLater(host);
      case "tornBatch":
        host.disk.mayTear = () => !this.#stopped && this.#mayLose(host);
        return this.#restartLater(host);
      case "lostDisk":
        if (!this.#mayLose(host)) return false;
        if (this.random.chance(0.5) && this.#forget(host)) return this.#restartLater(host);
        host.crash("its disk is lost");
        host.state = "lost";
        return true;
      case "lostState":
        host.crash("its state is lost");
        host.disk.stores.clear();
        return this.#restartLater(host);
      case "lostStateAndSnapshot":
        // Some member must keep the state.
        if (!this.world.hosts().every(({ up }) => up?.node.isStateLost === false)) return false;
        host.crash("its state and its snapshot are lost");
        host.disk.stores.clear();
        host.disk.snapshots.latest = undefined;
        host.disk.snapshots.complete.clear();
        return this.#restartLater(host);
      case "oldState":
        if (host.disk.hasCopiedStores) {
          // Crashes first, because writes in flight belong to the state that is discarded.
          host.crash("its state is replaced by an older copy");
          host.disk.restoreStores();
        } else host.disk.copyStores();
        return this.#restartLater(host);
      case "transfer":
        operator.transfer();
        return true;
      case "membership":
        if (this.#lost().length === 0 || operator.repair()) operator.changeSomething();
        return true;
      case "split":
        return this.world.mover.split();
      case "requestSnapshot":
        if (this.random.chance(0.5)) operator.requestSnapshot();
        else operator.snapshotOrCompact();
        return true;
      default:
        return this.#directed.do(fault, host);
    }
  }

  #partition(): boolean {
    const hosts = this.random.shuffled(this.world.hosts());
    if (hosts.length < 2) return false;
    const size = this.random.int(1, hosts.length);
    return this.#split(hosts.slice(0, size), hosts.slice(size), 4_000);
  }

  /** Partitions the leader, alone or with one other node, for about as long as an election takes. */
  #isolateLeader(): boolean {
    const leader = this.world.operator.leader();
    if (leader === undefined) return false;
    const others = this.random.shuffled(this.world.hosts().filter((host) => host !== leader));
    if (others.length === 0) return false;
    const inside = this.random.chance(0.3) ? [leader, ...others.splice(0, 1)] : [leader];
    const { electionTick, tickIntervalMs } = this.world.swarm;
    return this.#split(inside, others, 4 * electionTick * tickIntervalMs);
  }

  /** The host keeps running, but looks dead to one peer or to all of them. */
  #reject(host: Host): true {
    const { hosts, network, trace } = this.world;
    const others = this.random.shuffled(hosts().filter((other) => other !== host));
    const rejected = this.random.chance(0.3) ? others.slice(0, 1) : others;
    trace.add("nemesis", `rejects connections between ${host.id} and ${rejected.map(({ id }) => id).join()}`);
    for (const { id } of rejected) {
      network.reject(id, host.id);
      network.reject(host.id, id);
    }
    return this.#later(() => network.heal(), 2_000);
  }

  #split(inside: readonly Host[], outside: readonly Host[], maxMs: number): true {
    const { network } = this.world;
    network.partition(inside, outside);
    return this.#later(() => network.heal(), maxMs);
  }

  #later(heal: () => void, maxMs: number): true {
    this.world.scheduler.after(this.random.between(50, maxMs), undefined, () => {
      if (!this.#stopped) heal();
    });
    return true;
  }

  #restartLater(host: Host): true {
    const restart = (): void => {
      if (this.#stopped) return;
      host.start();
      if (host.state === "down") this.world.scheduler.after(500, undefined, restart);
    };
    this.world.scheduler.after(this.random.between(1, 3_000), undefined, restart);
    return true;
  }

  #someHost(): Host | undefined {
    const hosts = this.world.hosts().filter(({ state }) => state !== "lost" && state !== "retired");
    const leading = hosts.filter(({ up }) => up?.node.isLeader === true);
    if (leading.length > 0 && this.random.chance(0.35)) return this.random.pick(leading);
    return hosts.length === 0 ? undefined : this.random.pick(hosts);
  }

  /**
   * Empties or rolls back a disk, but only if every other member would detect it. They detect an empty disk if they know the old
   * folder, and an older copy if they have seen a later term. Without pre-vote, a rolled-back node could reach that term again by
   * itself, and two emptied nodes that campaign look like another cluster.
   */
  #forget(host: Host): boolean {
    const { operator, hosts, swarm } = this.world;
    const isOneUndetected = hosts().some(({ hasLostData, state }) => hasLostData && state !== "lost");
    if (isOneUndetected && swarm.raft.preVote !== true) return false;
    const membership = operator.leader()?.up?.node.membership;
    const others = hosts().filter((other) => other !== host && !other.isLost);
    const members = others.filter(({ id }) => membership !== undefined && isMember(membership, id));
    const known = members.flatMap((other) => other.termKnownOf(host) ?? []);
    if (known.length < members.length) return false;
    const { copiedTerm } = host;
    const showsAge = copiedTerm !== undefined && known.every((term) => term > copiedTerm);
    host.forget(swarm.raft.preVote === true && showsAge ? "last run" : "everything");
    return true;
  }

  #lost(): readonly Host[] {
    return this.world.hosts().filter(({ isLost }) => isLost);
  }

  /** A group survives the permanent loss of machines only if the rest are a majority of every current or pending membership. */
  #mayLose(host: Host): boolean {
    const { operator, hosts } = this.world;
    const node = operator.leader()?.up?.node;
    if (node === undefined || operator.isChanging || host.isLost) return false;
    const { membership } = node;
    const { commit } = node.status();
    if (membership.votersOutgoing.length > 0) return false;
    // A leader that was deposed long ago may not know the current membership.
    const isLatest = hosts().every(
      (other) =>
        !hasConfChangeAfter(other.disk, membership.index) &&
        (other.up?.node.membership.index ?? 0n) <= membership.index &&
        (other.disk.snapshots.latest?.metadata?.index ?? 0n) <= commit,
    );
    if (!isLatest) return false;
    const losses = hosts().filter(
      (other) => isVoter(membership, other.id) && (other.isLost || other === host),
    );
    return 2 * losses.length < membership.voters.length;
  }
}
