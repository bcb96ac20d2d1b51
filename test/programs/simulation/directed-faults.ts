// Faults that need several precisely timed events, which random faults produce too rarely.

import { isJoint } from "../../../src/raft/runtime/membership/membership.js";
import type { Random } from "../../../src/testing/time/random.js";
import type { Host } from "./host.js";
import type { NemesisWorld } from "./nemesis.js";

export type DirectedFault =
  | "transferUnseen"
  | "isolatedVoter"
  | "partitionInJoint"
  | "twoChanges"
  | "lateResponses"
  | "snapshotAgain"
  | "lateLog"
  | "lateState"
  | "lyingDisks";

const POLL_MS = 1;
const MAX_POLLS = 1_500;
const MAX_LATE_MS = 4_000;

export class DirectedFaults {
  constructor(
    private readonly world: NemesisWorld,
    private readonly random: Random,
    private readonly isStopped: () => boolean,
  ) {}

  /** Returns false if the fault cannot be injected now. */
  do(fault: DirectedFault, host: Host): boolean {
    switch (fault) {
      case "transferUnseen":
        return this.#transferUnseen();
      case "isolatedVoter":
        return this.#isolatedVoter();
      case "partitionInJoint":
        return this.#partitionInJoint();
      case "twoChanges":
        return this.#twoChanges();
      case "lateResponses":
        return this.#lateResponses();
      case "snapshotAgain":
        return this.#snapshotAgain();
      case "lateLog":
        return this.#late(host, "log");
      case "lateState":
        return this.#late(host, "state");
      case "lyingDisks":
        return this.#loseAllPower();
    }
  }

  /** The leader transfers leadership, and is partitioned before it learns the result. */
  #transferUnseen(): boolean {
    const { operator } = this.world;
    const leader = operator.leader();
    const others = this.#others(leader);
    if (leader === undefined || others.length === 0) return false;
    operator.transferTo(leader, this.random.pick(others).id);
    this.#after(this.random.between(0, 8), () => this.#partition([leader], others));
    return this.#healAfter(2 * this.#electionMs());
  }

  /**
   * One voter is partitioned from the leader until it campaigns. Then the leader is partitioned from the voters that have just
   * acknowledged it, which may also be restarted.
   */
  #isolatedVoter(): boolean {
    const leader = this.world.operator.leader();
    const [isolated, ...others] = this.random.shuffled(this.#others(leader));
    if (leader === undefined || isolated === undefined || others.length === 0) return false;
    this.#partition([leader], [isolated]);
    const isolatedMs = this.random.between(0.9, 1.5) * this.#electionMs();
    const restarts = this.random.chance(0.5);
    this.#after(isolatedMs, () => {
      this.#partition([leader], others);
      if (!restarts) return;
      for (const other of others) {
        other.crash("killed");
        this.#after(1, () => other.start());
      }
    });
    return this.#healAfter(isolatedMs + 1.5 * this.#electionMs());
  }

  /** Partitions the leader of a joint change and the new node from the members that do not yet know that the change is committed. */
  #partitionInJoint(): boolean {
    const { operator } = this.world;
    const leader = operator.leader();
    const membership = leader?.up?.node.membership;
    if (leader === undefined || membership === undefined || isJoint(membership)) return false;
    const voters = membership.voters.filter((id) => id !== leader.id);
    if (voters.length < 2) return false;
    const newNode = operator.replace(leader, this.random.pick(voters));
    let polls = 0;
    const poll = (): void => {
      const { up } = leader;
      polls += 1;
      if (up === undefined || polls > MAX_POLLS) return;
      if (!isJoint(up.node.membership)) {
        this.#after(POLL_MS, poll);
        return;
      }
      this.#partition(
        [leader, newNode],
        this.#others(leader).filter((host) => host !== newNode),
      );
      if (this.random.chance(0.7)) {
        leader.crash("killed");
        this.#after(this.random.between(1, 200), () => leader.start());
      }
      this.#healAfter(this.random.between(3, 8) * this.#electionMs());
    };
    poll();
    return true;
  }

  /** Adds two voters at once, then partitions off the members that do not know that either change is committed. */
  #twoChanges(): boolean {
    const { operator } = this.world;
    const leader = operator.leader();
    const voters = leader?.up?.node.membership.voters ?? [];
    if (leader === undefined || voters.length !== 3) return false;
    const newNodes = [operator.addVoter(leader), operator.addVoter(leader)];
    const others = this.#others(leader).filter((host) => !newNodes.includes(host));
    let polls = 0;
    const poll = (): void => {
      polls += 1;
      const known = leader.up?.node.membership.voters;
      if (known === undefined || polls > MAX_POLLS) return;
      if (known.length < 5) {
        this.#after(POLL_MS, poll);
        return;
      }
      this.#partition([leader, ...newNodes], others);
      this.#healAfter(this.random.between(3, 8) * this.#electionMs());
    };
    poll();
    return true;
  }

  /** Delays all messages from the leader to one follower by more than the follower's read timeout. */
  #lateResponses(): boolean {
    const { operator, network, trace } = this.world;
    const leader = operator.leader();
    const others = this.#others(leader);
    if (leader === undefined || others.length === 0) return false;
    const { id } = this.random.pick(others);
    const lateMs = this.random.between(1, 1.6) * this.#electionMs();
    network.slowDown(leader.id, id, lateMs);
    trace.add("nemesis", `slows down ${leader.id}>${id} by ${lateMs.toFixed(0)} ms`);
    return this.#healAfter(this.random.between(3, 6) * this.#electionMs());
  }

  /**
   * A lagging node receives and writes a snapshot slowly, and the sender believes that it was lost. The same snapshot is sent
   * again, and arrives after the log has advanced.
   */
  #snapshotAgain(): boolean {
    const { operator, network, trace } = this.world;
    const leader = operator.leader();
    const others = this.#others(leader);
    if (leader === undefined || others.length === 0) return false;
    const far = this.random.pick(others);
    const near = this.world.hosts().filter((host) => host !== far);
    this.#partition([far], near);
    const awayMs = this.random.between(1, 4) * this.#electionMs();
    this.#after(awayMs, () => {
      network.heal();
      const lateMs = this.random.between(20, 300);
      for (const { id } of near) network.slowDown(id, far.id, lateMs);
      network.conditions.lostAckProbability = 0.7;
      Object.assign(far.disk.health, { late: "log", lateMs: 600 });
      this.#after(this.random.between(0.5, 2) * this.#electionMs(), () => {
        far.disk.health.late = undefined;
      });
      trace.add("nemesis", `node ${far.id} is reachable again, with a delay of ${lateMs.toFixed(0)} ms`);
    });
    this.#after(awayMs + this.random.between(2, 8) * this.#electionMs(), () => {
      network.conditions.lostAckProbability = 0;
      network.heal();
    });
    return true;
  }

  /** Delays writes to the log or the state, then crashes the machine. */
  #late(host: Host, kind: "log" | "state"): boolean {
    const { health } = host.disk;
    if (host.state !== "up" || health.late !== undefined) return false;
    health.late = kind;
    health.lateMs = this.random.pick([50, 400, 2_000]);
    this.world.trace.add("nemesis", `disk of ${host.id} delays writes of the ${kind}`);
    this.#after(this.random.between(50, MAX_LATE_MS), () => {
      health.late = undefined;
      host.crash("killed");
      this.#after(this.random.between(1, 500), () => host.start());
    });
    return true;
  }

  /** Cuts the power to all machines, whose disks lose writes that they have acknowledged. */
  #loseAllPower(): true {
    for (const host of this.world.hosts()) {
      host.losePower();
      this.#after(this.random.between(1, 200), () => host.start());
    }
    return true;
  }

  #others(leader: Host | undefined): readonly Host[] {
    return this.world.hosts().filter((host) => host !== leader && host.up !== undefined);
  }

  #partition(inside: readonly Host[], outside: readonly Host[]): void {
    this.world.network.partition(inside, outside);
  }

  #healAfter(delayMs: number): true {
    this.#after(delayMs, () => this.world.network.heal());
    return true;
  }

  #after(delayMs: number, run: () => void): void {
    this.world.scheduler.after(delayMs, undefined, () => {
      if (!this.isStopped()) run();
    });
  }

  #electionMs(): number {
    const { electionTick, tickIntervalMs } = this.world.swarm;
    return electionTick * tickIntervalMs;
  }
}
