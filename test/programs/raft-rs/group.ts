// Runs a mixed group of raft-node and raft-rs nodes under a seeded schedule. Messages are delayed, lost, duplicated and
// reordered, and nodes restart, leave and join. Safety is checked after every step, and the group must make progress once the
// faults end.

import { create } from "@bufbuild/protobuf";
import {
  type ConfChangeSingle,
  ConfChangeType,
  ConfChangeV2Schema,
  encodeMessage,
  type Message,
  MessageType,
} from "../../../src/raft/core/index.js";
import { Random } from "../../../src/testing/time/random.js";
import {
  type Command,
  type Member,
  type MemberOptions,
  type Output,
  OwnMember,
  type RaftRsProcess,
} from "./members.js";
import { SafetyChecker } from "./safety.js";

const STEPS = 600;
const SPARE_NODES = 2;
const MAX_NODES = 5 + SPARE_NODES;
const MAX_IN_FLIGHT = 200;
/** Rounds in which every node ticks and every message arrives. */
const CONVERGE_ROUNDS = 400;
const ROUNDS_BETWEEN_WRITES = 40;

export class Group {
  readonly #random: Random;
  readonly #safety = new SafetyChecker();
  #inFlight: Message[] = [];
  /** Nodes on the same side of a partition can reach each other. */
  #sides = new Map<bigint, number>();
  readonly #last = new Map<Member, Output>();
  /** Removed nodes are stopped permanently, because raft-rs would keep leading. */
  readonly #removed = new Set<Member>();
  /** Nodes whose removal was proposed. They never rejoin, because a removed id must not be reused. */
  readonly #leaving = new Set<bigint>();
  /** Learners are never promoted. */
  readonly #learners = new Set<bigint>();
  #written = 0;
  #steps: string[] = [];

  private constructor(
    seed: number,
    private readonly members: readonly Member[],
  ) {
    this.#random = new Random(seed);
  }

  /** @throws SafetyViolation, or any error that a node throws */
  static async run(seed: number, raftRs: RaftRsProcess): Promise<Group> {
    const random = new Random(seed).fork("group");
    const voters = Array.from({ length: random.pick([3, 3, 5]) }, (_, at) => BigInt(at + 1));
    const ids = [
      ...voters,
      ...Array.from({ length: SPARE_NODES }, (_, at) => BigInt(voters.length + at + 1)),
    ];
    // Every group contains both implementations.
    const isOwn = random.shuffled(ids.map((_, at) => (at < 2 ? at === 0 : random.chance(0.5))));
    const members: Member[] = [];
    for (const [at, id] of ids.entries()) {
      const options: MemberOptions = {
        id,
        voters: voters.includes(id) ? voters : [],
        electionTicks: electionTicksOf(id, random),
      };
      members.push(isOwn[at] === true ? new OwnMember(options) : await raftRs.member(options));
    }
    const group = new Group(seed, members);
    try {
      for (let step = 0; step < STEPS; step += 1) await group.#step();
      await group.#converge();
    } catch (error) {
      throw new Error(`${group.#history()}\n${error instanceof Error ? error.message : error}`, {
        cause: error,
      });
    }
    return group;
  }

  get leadersByImplementation(): ReadonlyMap<string, number> {
    return this.#safety.leadersByImplementation;
  }

  async #step(): Promise<void> {
    const random = this.#random;
    const member = random.pick(this.members);
    const chance = random.float();
    if (chance < 0.6) return this.#deliverOne();
    if (chance < 0.86) return this.#do(member, { kind: "tick" });
    if (chance < 0.9) return this.#write(this.#leader ?? member);
    if (chance < 0.93) return this.#read(member);
    if (chance < 0.96) return this.#lose();
    if (chance < 0.965) return this.#restart(member);
    if (chance < 0.97) return this.#do(member, { kind: "compact" });
    if (chance < 0.98) return this.#partition();
    if (chance < 0.985)
      return this.#do(this.#leader ?? member, { kind: "transfer", to: random.pick(this.members).id });
    if (chance < 0.99) return this.#changeMembers();
    this.#sides.clear();
  }

  async #do(member: Member, command: Command): Promise<void> {
    if (this.#removed.has(member)) return;
    this.#steps.push(`${member.id} (${member.implementation}) ${describe(command)}`);
    const output = await member.do(command);
    this.#last.set(member, output);
    this.#safety.check(member, output);
    if (output.members.length > 0 && !output.members.includes(member.id)) this.#removed.add(member);
    this.#inFlight.push(...output.messages);
    while (this.#inFlight.length > MAX_IN_FLIGHT) await this.#lose();
  }

  async #deliverOne(): Promise<void> {
    const random = this.#random;
    if (this.#inFlight.length === 0) return;
    // Mostly in order.
    const at = random.chance(0.8) ? 0 : random.int(0, this.#inFlight.length);
    const [message] = random.chance(0.03) ? this.#inFlight.slice(at, at + 1) : this.#inFlight.splice(at, 1);
    if (message !== undefined) await this.#deliver(message);
  }

  async #deliver(message: Message): Promise<void> {
    const to = this.members.find(({ id }) => id === message.to);
    const arrives =
      to !== undefined && (this.#sides.get(message.from) ?? 0) === (this.#sides.get(message.to) ?? 0);
    if (arrives) await this.#do(to, { kind: "step", message: encodeMessage(message) });
    await this.#notifySender(message, arrives);
  }

  async #lose(): Promise<void> {
    const message = this.#inFlight.splice(this.#random.int(0, this.#inFlight.length), 1)[0];
    if (message !== undefined) await this.#notifySender(message, false);
  }

  /** Reports like a transport: always for a snapshot, and sometimes for a lost message. */
  async #notifySender({ msgType, from, to }: Message, delivered: boolean): Promise<void> {
    const sender = this.members.find(({ id }) => id === from);
    if (sender === undefined) return;
    if (msgType === MessageType.MsgSnapshot)
      await this.#do(sender, { kind: "snapshot", peer: to, delivered });
    else if (!delivered && this.#random.chance(0.3))
      await this.#do(sender, { kind: "unreachable", peer: to });
  }

  #write(member: Member): Promise<void> {
    this.#written += 1;
    return this.#do(member, { kind: "propose", data: Buffer.from(`${this.#written}`) });
  }

  #read(member: Member): Promise<void> {
    return this.#do(member, { kind: "read", context: this.#safety.beginRead() });
  }

  #restart(member: Member): Promise<void> {
    return this.#do(member, { kind: "restart", electionTicks: electionTicksOf(member.id, this.#random) });
  }

  #partition(): void {
    for (const { id } of this.members) this.#sides.set(id, this.#random.int(0, 2));
  }

  async #changeMembers(): Promise<void> {
    const leader = this.#leader;
    if (leader === undefined) return;
    const random = this.#random;
    const known = this.#last.get(leader)?.members ?? [];
    const voters = known.filter((id) => !this.#learners.has(id));
    const changes: ConfChangeSingle[] = [];
    for (const { id } of random.shuffled(this.members).slice(0, random.int(1, 3))) {
      const isMember = known.includes(id);
      // At least three voters stay. With two, the removed one may leave before the other learns that it is alone.
      const isNeeded = voters.includes(id) && voters.length - changes.length <= 3;
      if (isMember ? isNeeded : this.#leaving.has(id)) continue;
      if (isMember) this.#leaving.add(id);
      const type = isMember
        ? ConfChangeType.RemoveNode
        : random.pick([ConfChangeType.AddNode, ConfChangeType.AddLearnerNode]);
      if (type === ConfChangeType.AddLearnerNode) this.#learners.add(id);
      changes.push({ $typeName: "eraftpb.ConfChangeSingle", type, nodeId: id });
    }
    if (changes.length > 0)
      await this.#do(leader, { kind: "change", change: create(ConfChangeV2Schema, { changes }) });
  }

  /** The leader with the highest term. */
  get #leader(): Member | undefined {
    let newest: Member | undefined;
    for (const [member, { role, term }] of this.#last) {
      if (this.#removed.has(member)) continue;
      const best = newest === undefined ? -1n : (this.#last.get(newest)?.term ?? -1n);
      if (role === "leader" && term > best) newest = member;
    }
    return newest;
  }

  /** Stops all faults. The group must elect a leader, and every member must apply the latest write. */
  async #converge(): Promise<void> {
    this.#sides.clear();
    for (let round = 0; round < CONVERGE_ROUNDS; round += 1) {
      for (const member of this.members) await this.#do(member, { kind: "tick" });
      for (const message of this.#inFlight.splice(0)) await this.#deliver(message);
      const leader = this.#leader;
      if (leader === undefined) continue;
      if (round % ROUNDS_BETWEEN_WRITES === 0) await this.#write(leader);
      const members = this.#last.get(leader)?.members ?? [];
      if (this.#safety.haveApplied(members, String(this.#written)) && round >= ROUNDS_BETWEEN_WRITES) return;
    }
    const states = [...this.#last].map(
      ([{ id, implementation }, { role, term, members }]) =>
        `${id} (${implementation}): ${role} of term ${term}, members ${members}`,
    );
    throw new Error(`the group makes no progress, although the faults have ended:\n${states.join("\n")}`);
  }

  #history(): string {
    return this.#steps.slice(-60).join("\n");
  }
}

/** No two nodes get the same timeout, or they would split the vote forever. */
function electionTicksOf(id: bigint, random: Random): number {
  return 10 + Number(id) + MAX_NODES * random.int(0, 2);
}

function describe(command: Command): string {
  return JSON.stringify(command, (key, value) => {
    if (key === "message") return undefined;
    return typeof value === "bigint" ? String(value) : value;
  });
}
