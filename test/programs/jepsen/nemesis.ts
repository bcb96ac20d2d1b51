// Injects faults of processes, of the network and of the surroundings, and membership changes, chosen from the seed. Each fault
// lasts a while and is then repaired. One of each kind may be active at a time.

import { PlacementError } from "../../../src/client/error.js";
import type { PlacementClient } from "../../../src/store/client/client.js";
import type { Random } from "../../../src/testing/time/random.js";
import type { Cluster } from "./cluster.js";
import type { Party } from "./links.js";
import type { Member } from "./member.js";
import { reasonFrom } from "./register-client.js";
import { Surroundings } from "./surroundings.js";

export interface NemesisContext {
  readonly cluster: Cluster;
  /** The initial number of voters. Membership changes stay within one of it. */
  readonly size: number;
  readonly client: PlacementClient;
  readonly random: Random;
  readonly stop: AbortSignal;
  readonly pause: (ms: number) => Promise<void>;
  /** Records a fault for the report and the log. */
  readonly log: (fault: string, details: string) => void;
}

type Fault = () => Promise<void>;

const VOTERS_AT_LEAST = 3;
/** How much files may still grow on a "full" disk. */
const FREE_BYTES = 64 * 1024;

export class Nemesis {
  constructor(private readonly context: NemesisContext) {}

  /** Resolves when the time is up and all faults are repaired. */
  async run(): Promise<void> {
    const surroundings = new Surroundings(this.context);
    await Promise.all([
      this.#repeat(8_000, [...surroundings.nameFaults, () => surroundings.occupyPools()]),
      this.#repeat(4_000, this.#processFaults),
      this.#repeat(4_000, this.#networkFaults),
      this.#repeat(3_000, [() => this.#changeMembership(), () => this.#transfer()]),
    ]);
    this.context.cluster.links.heal();
    for (const member of this.context.cluster.all) {
      member.resume();
      member.start();
    }
  }

  /**
   * Injects faults of the surroundings alone, at least once, so that no restart can help with the recovery.
   * @param recover resolves when the cluster is whole again
   */
  async disturbSurroundings(recover: () => Promise<void>): Promise<void> {
    const { random, stop } = this.context;
    const surroundings = new Surroundings(this.context);
    for (;;) {
      for (const fault of random.shuffled(surroundings.nameFaults)) {
        await Promise.all([fault(), surroundings.occupyPools()]);
        await recover();
        if (stop.aborted) return;
      }
    }
  }

  async #repeat(calmMs: number, faults: readonly Fault[]): Promise<void> {
    const { random, stop, pause } = this.context;
    while (!stop.aborted) {
      // Each fault runs once before any repeats, so a short run covers them all.
      for (const fault of random.shuffled(faults)) {
        await pause(random.between(calmMs / 2, calmMs * 1.5));
        if (stop.aborted) return;
        await fault();
      }
    }
  }

  readonly #processFaults: readonly Fault[] = [
    () => this.#killSome("kill the leader", (leader) => leader),
    () => this.#killSome("kill one node", () => this.#some(1)),
    () => this.#killSome("kill a majority", () => this.#some(3)),
    () => this.#killSome("kill all nodes", () => this.#some(this.context.cluster.all.length)),
    () => this.#freezeSome("freeze the leader", (leader) => leader),
    () => this.#freezeSome("freeze two nodes", () => this.#some(2)),
    () => this.#restartCleanly(),
    () => this.#fillDisk(),
    () => this.#holdDisk(),
  ];

  readonly #networkFaults: readonly Fault[] = [
    () => this.#isolate("isolate the leader", true, true),
    () => this.#isolate("drop traffic from the leader", false, true),
    () => this.#isolate("drop traffic to the leader", true, false),
    () => this.#isolate("a firewall rejects the leader", true, true, "reject"),
    () => this.#isolate("a firewall rejects calls to the leader", true, false, "reject"),
    () => this.#split(),
    () => this.#ring(),
    () => this.#slow(),
    () => this.#reset(),
  ];

  #some(count: number): readonly Member[] {
    return this.context.random.shuffled(this.context.cluster.all).slice(0, count);
  }

  /** Returns the leader that the client finds, or a random member if it finds none. */
  async #leader(): Promise<readonly Member[]> {
    const { client, cluster } = this.context;
    const { id } = await client.leader({ deadlineMs: 1_000 }).catch(() => ({ id: undefined }));
    const leader = cluster.members.get(Number(id ?? 0n));
    return leader === undefined ? this.#some(1) : [leader];
  }

  async #killSome(fault: string, choose: (leader: readonly Member[]) => readonly Member[]): Promise<void> {
    const { random, pause, log } = this.context;
    const victims = choose(await this.#leader());
    log(fault, names(victims));
    await Promise.all(victims.map((victim) => victim.kill()));
    await pause(random.between(500, 5_000));
    for (const victim of victims) this.#restart(victim);
  }

  async #freezeSome(fault: string, choose: (leader: readonly Member[]) => readonly Member[]): Promise<void> {
    const { random, pause, log } = this.context;
    const victims = choose(await this.#leader());
    log(fault, names(victims));
    for (const victim of victims) victim.freeze();
    await pause(random.between(500, 6_000));
    for (const victim of victims) victim.resume();
  }

  async #restartCleanly(): Promise<void> {
    const { pause, log } = this.context;
    const victims = this.#some(1);
    log("restart", names(victims));
    await Promise.all(victims.map((victim) => victim.requireCleanStop()));
    await pause(300);
    for (const victim of victims) this.#restart(victim);
  }

  /** The node runs until its log cannot grow and then exits. It is restarted without the limit. */
  async #fillDisk(): Promise<void> {
    const { random, pause, log } = this.context;
    const victims = this.#some(1);
    log("fill the disk", names(victims));
    await Promise.all(victims.map((victim) => victim.kill()));
    for (const victim of victims) this.#restart(victim, FREE_BYTES);
    await pause(random.between(3_000, 8_000));
    await Promise.all(victims.map((victim) => victim.kill()));
    for (const victim of victims) this.#restart(victim);
  }

  async #holdDisk(): Promise<void> {
    const { cluster, random, pause, log } = this.context;
    if (!cluster.canHoldDisks) return;
    const victims = random.chance(0.5) ? await this.#leader() : this.#some(1);
    log("hang the disk", names(victims));
    for (const victim of victims) victim.holdDisk();
    await pause(random.between(3_000, 8_000));
    for (const victim of victims) victim.releaseDisk();
  }

  #restart(member: Member, freeBytes?: number): void {
    // It may have left the cluster meanwhile.
    if (this.context.cluster.members.has(member.id)) member.start(freeBytes);
  }

  async #isolate(
    fault: string,
    blocksInbound: boolean,
    blocksOutbound: boolean,
    kind: "cut" | "reject" = "cut",
  ): Promise<void> {
    const { cluster, log } = this.context;
    const victims = await this.#leader();
    log(fault, names(victims));
    for (const { id } of victims) {
      for (const other of cluster.all) {
        if (other.id === id) continue;
        if (blocksOutbound) cluster.links.rule(id, other.id, { kind });
        if (blocksInbound) cluster.links.rule(other.id, id, { kind });
      }
    }
    await this.#holdThenHeal();
  }

  /** Partitions the nodes into two sides. Clients reach only one of them. */
  async #split(): Promise<void> {
    const { cluster, random, log } = this.context;
    const some = this.#some(random.int(1, 4));
    log("split", `${names(some)} | the others`);
    const isInside = (party: Party): boolean => some.some(({ id }) => id === party);
    const parties: readonly Party[] = ["client", ...cluster.members.keys()];
    for (const from of parties) {
      for (const { id } of cluster.all) {
        if (isInside(from) !== isInside(id)) cluster.links.rule(from, id, { kind: "cut" });
      }
    }
    await this.#holdThenHeal();
  }

  /** Every node reaches a majority, but no two reach the same one. */
  async #ring(): Promise<void> {
    const { cluster, random, log } = this.context;
    const order = random.shuffled(cluster.all);
    log("majorities in a ring", names(order));
    const reach = Math.floor(order.length / 4);
    order.forEach((from, at) => {
      order.forEach((to, other) => {
        const distance = Math.abs(at - other);
        const around = Math.min(distance, order.length - distance);
        if (around > Math.max(1, reach)) cluster.links.rule(from.id, to.id, { kind: "cut" });
      });
    });
    await this.#holdThenHeal();
  }

  async #slow(): Promise<void> {
    const { cluster, random, log } = this.context;
    const delayMs = random.between(10, 400);
    log("slow links", `${delayMs.toFixed(0)} ms`);
    for (const { id: from } of cluster.all) {
      for (const { id: to } of cluster.all) {
        if (random.chance(0.6)) cluster.links.rule(from, to, { kind: "slow", delayMs, jitterMs: delayMs });
      }
    }
    await this.#holdThenHeal();
  }

  async #reset(): Promise<void> {
    const { cluster, random, pause, log } = this.context;
    log("reset connections", "");
    for (let times = 0; times < 10; times += 1) {
      for (const { id } of cluster.all) if (random.chance(0.5)) cluster.links.reset(id);
      await pause(random.between(50, 500));
    }
  }

  async #holdThenHeal(): Promise<void> {
    const { cluster, random, pause } = this.context;
    await pause(random.between(1_000, 7_000));
    cluster.links.heal();
  }

  async #transfer(): Promise<void> {
    const { client, random, log } = this.context;
    const [to] = this.#some(1);
    const target = to === undefined || random.chance(0.3) ? undefined : BigInt(to.id);
    await this.#administer("transfer", () => client.transfer(target, { deadlineMs: 3_000 }), log);
  }

  /** Takes one step towards adding or removing a voter. A failed step is retried next time. */
  async #changeMembership(): Promise<void> {
    const { cluster, size, client, random, log } = this.context;
    const { members } = await client.members({ deadlineMs: 2_000 }).catch(() => ({ members: [] }));
    if (members.length === 0) return;
    const known = new Map(members.map((member) => [Number(member.id), member]));
    const isMember = ({ id }: Member): boolean => known.has(id);
    const removed = cluster.all.find((member) => !isMember(member) && this.#leaving.has(member.id));
    if (removed !== undefined) {
      log("dismiss", names([removed]));
      return cluster.dismiss(removed);
    }
    const waiting = cluster.all.find((member) => !isMember(member));
    if (waiting !== undefined) {
      const add = () => client.addLearner(BigInt(waiting.id), waiting.address, { deadlineMs: 5_000 });
      return this.#administer(`add node ${waiting.id}`, add, log);
    }
    const learner = members.find((member) => member.learner);
    if (learner !== undefined) {
      const promote = () => client.promote(learner.id, { deadlineMs: 5_000 });
      return this.#administer(`promote node ${learner.id}`, promote, log);
    }
    const fewest = Math.max(size - 1, VOTERS_AT_LEAST);
    if (members.length > size || (members.length > fewest && random.chance(0.5))) {
      const victim = random.pick(members);
      this.#leaving.add(Number(victim.id));
      cluster.members.get(Number(victim.id))?.expectItsEnd();
      const remove = () => client.remove(victim.id, { deadlineMs: 5_000 });
      return this.#administer(`remove node ${victim.id}`, remove, log);
    }
    log("start one more node", names([await cluster.startJoining()]));
  }

  /** Nodes whose removal was requested. Once removed, they never rejoin. */
  readonly #leaving = new Set<number>();

  async #administer(
    action: string,
    change: () => Promise<unknown>,
    log: NemesisContext["log"],
  ): Promise<void> {
    try {
      await change();
      log(action.replace(/ node \d+/, ""), `${action}: done`);
    } catch (error) {
      if (!(error instanceof PlacementError)) throw error;
      log(`${action.replace(/ node \d+/, "")}: ${reasonFrom(error)}`, action);
    }
  }
}

function names(members: readonly Member[]): string {
  return members.map(({ id }) => `node ${id}`).join(", ");
}
