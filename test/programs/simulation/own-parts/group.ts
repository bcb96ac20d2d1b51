// The members of one run, with the callers and the faults that act on them.

import { Callers } from "./callers.js";
import { addressOf, FAULTS, setTrap, type Target } from "./faults.js";
import { KeyedCallers } from "./keyed-callers.js";
import { Member } from "./member.js";
import type { World } from "./world.js";

export const FAULTS_MS = 30_000;
const SPARE_NODES = 2;
const STEPS_OF_START = ["clear", "openRead", "read", "restore", "removeBefore", "install"] as const;
const WEIGHTED_FAULTS = FAULTS.flatMap((fault) => Array.from({ length: fault[1] }, () => fault));

export class Group {
  readonly #members: readonly Member[];
  readonly #callers: Callers;
  readonly #keyedCallers: KeyedCallers;

  constructor(private readonly world: World) {
    const size = world.random.pick([1, 3, 3, 3, 3]);
    const ids = Array.from({ length: size + SPARE_NODES }, (_, at) => BigInt(at + 1));
    const founders = ids.slice(0, size).map((id) => ({ id, address: addressOf(id) }));
    this.#members = ids.map((id) => new Member(world, id, id <= size ? founders : undefined));
    this.#callers = new Callers(world);
    this.#keyedCallers = new KeyedCallers(world);
  }

  /** Resolves when all members serve again after the faults. */
  async play(): Promise<void> {
    const { world } = this;
    const { random, scheduler, network } = world;
    network.conditions.lossProbability = random.pick([0, 0.02]);
    network.conditions.lostAckProbability = random.pick([0, 0.5]);
    network.conditions.slowestMs = random.pick([5, 80]);
    void this.#repeat(300, () => this.#startNodes());
    void this.#repeat(random.pick([600, 1_200, 2_000]), () => this.#injectFault());
    // A group falls asleep only if its callers rest.
    void this.#repeat(120, () => (!world.sleeps || scheduler.nowMs % 10_000 < 6_000) && this.#call());
    await scheduler.sleep(FAULTS_MS);
    world.note("faults", "end");
    world.hasFaults = false;
    network.heal();
    network.conditions.lossProbability = 0;
    do {
      this.#startNodes();
      await scheduler.sleep(500);
    } while (!(await this.#allServe()));
    this.#callers.requireRefusalsFinal();
    this.#keyedCallers.requireAppliedOnce();
  }

  get #targets(): readonly Target[] {
    const members = this.#members;
    return members.flatMap((member) => {
      const { parts, node } = member;
      return parts === undefined || node === undefined ? [] : [{ ...parts, member, members, node }];
    });
  }

  async #repeat(maxPauseMs: number, act: () => void): Promise<void> {
    const { world } = this;
    while (world.hasFaults) {
      act();
      await world.scheduler.sleep(world.random.between(0, maxPauseMs));
    }
  }

  #startNodes(): void {
    const { random } = this.world;
    for (const member of this.#members) {
      if (member.parts !== undefined || !member.wasAdded) continue;
      void member.start();
      if (member.parts !== undefined && random.chance(0.5))
        setTrap(member, member.parts, random.pick(STEPS_OF_START));
    }
  }

  #injectFault(): void {
    const { world } = this;
    const [target] = world.random.shuffled(this.#targets.filter(({ node }) => node.failure === undefined));
    if (target === undefined) return;
    const [name, , inject] = world.random.pick(WEIGHTED_FAULTS);
    world.note("faults", `${name} on ${target.run.name}`);
    const injected = inject(target);
    if (injected instanceof Promise) injected.then(() => world.judge.count(name)).catch(() => {});
  }

  #call(): void {
    const { random } = this.world;
    for (const target of this.#targets) {
      const { node } = target;
      const writes = node.isLeader ? random.pick([0, 1, 1, 3]) : 0;
      for (let count = 0; count < writes; count += 1) {
        const isKeyed = this.world.hasKeys && random.chance(0.8);
        void (isKeyed ? this.#keyedCallers : this.#callers).write(target, node);
      }
      if (random.chance(0.15)) void this.#callers.read(target, node);
      if (random.chance(0.02)) this.#callers.backUp(target, node).catch(() => {});
    }
  }

  /** Whether a write succeeds, and every member reads it. */
  async #allServe(): Promise<boolean> {
    const leader = this.#targets.find(({ node }) => node.isLeader);
    if (leader === undefined || !(await this.#callers.write(leader, leader.node))) return false;
    if (!(await this.#keyedCallers.repeatAll(leader, leader.node))) return false;
    const { voters, learners } = leader.node.membership;
    for (const id of [...voters, ...learners]) {
      const target = this.#targets.find(({ member }) => member.id === id);
      if (target === undefined || !(await this.#callers.read(target, target.node))) return false;
    }
    return true;
  }
}
