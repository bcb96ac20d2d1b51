// A group of RawNodes that does all pending work at once, except what a feature holds back: late messages, slow disks and slow
// state machines. Clocks advance in lockstep, so leases can be trusted.

import {
  type ConfChangeV2,
  type ConfigInput,
  type Message,
  MessageType,
  type NodeId,
} from "../../../../src/raft/core/index.js";
import { Random } from "../../../../src/testing/time/random.js";
import { StormGroup, type StormNode } from "../../../support/storm-group.js";
import { bytes } from "../../../support/test-node.js";

export const ELECTION_TICKS = 6;
/** Far more rounds than any input causes. */
const MAX_HOPS = 2_000;
const MAX_HEALING_TICKS = 300;
const REPORTED_MESSAGES = 40;

const CONFIGS: readonly Partial<ConfigInput>[] = [
  { checkQuorum: true, preVote: true, readOnlyOption: "leaseBased" },
  { checkQuorum: true, preVote: true },
  { checkQuorum: false, preVote: false, skipBcastCommit: true },
  { checkQuorum: true, preVote: false, readOnlyOption: "leaseBased", batchAppend: true },
  { checkQuorum: false, preVote: true, maxSizePerMsg: 0, maxCommittedSizePerReady: 0 },
];

export class Play {
  readonly group: StormGroup;
  readonly config: Partial<ConfigInput>;
  /** Held back until `release`. */
  readonly late: Message[] = [];
  readonly slowDisks = new Set<NodeId>();
  readonly slowMachines = new Set<NodeId>();
  #holds: ((message: Message) => boolean)[] = [];
  readonly #delivered: Message[] = [];
  #count = 0;

  /** Starts with node 1 as leader and an entry committed. */
  constructor(readonly seed: number) {
    const random = new Random(seed);
    this.config = CONFIGS[seed % CONFIGS.length] ?? {};
    const shared = {
      electionTick: ELECTION_TICKS,
      // Short timeouts elect another leader as early as possible.
      maxElectionTick: ELECTION_TICKS + (random.chance(0.5) ? 2 : ELECTION_TICKS),
      maxInflightMsgs: random.pick([1, 2, 256]),
      ...this.config,
    };
    this.group = new StormGroup((id) => ({
      ...shared,
      id,
      randomInt: (min, max) => random.int(min, max),
    }));
    this.act(this.node(1n), ({ node }) => node.campaign());
    this.propose();
  }

  node(id: NodeId): StormNode {
    const node = this.group.nodes.get(id);
    if (node === undefined) throw new Error(`there is no node ${id}`);
    return node;
  }

  get #nodes(): readonly StormNode[] {
    return [...this.group.nodes.values()];
  }

  /** The leader with the highest term, or the first node in the highest term if there is no leader. */
  get leader(): StormNode {
    const byTerm = this.#nodes.toSorted((a, b) => Number(b.node.raft.term - a.node.raft.term));
    return byTerm.find(({ isLeader }) => isLeader) ?? this.#first(byTerm);
  }

  /** The other voters as the leader knows them, the lowest id first. */
  get followers(): readonly [StormNode, StormNode] {
    const { leader } = this;
    const { voters } = leader.node.status().confState;
    const others = [...voters, 1n, 2n, 3n].filter((id) => id !== leader.id).toSorted((a, b) => Number(a - b));
    const [first = 2n, second = 3n] = new Set(others);
    return [this.node(first), this.node(second)];
  }

  #first(nodes: readonly StormNode[]): StormNode {
    return nodes[0] ?? this.node(1n);
  }

  /** Gives a node an input and runs the group until it is idle. */
  act(node: StormNode, input: (node: StormNode) => unknown): void {
    this.group.on(node, () => input(node));
    this.settle();
  }

  propose(node = this.leader): void {
    this.#count += 1;
    const data = bytes(`p${this.#count}`);
    this.act(node, (at) => at.node.propose(new Uint8Array(), data));
  }

  read(node = this.leader): void {
    this.#count += 1;
    this.group.read(node, `r${this.#count}`);
    this.settle();
  }

  change(change: ConfChangeV2): void {
    if (this.leader.isLeader) this.group.proposeChange(this.leader, change);
    this.settle();
  }

  /** Every node reads and proposes, regardless of its role. */
  useAll(): void {
    for (const node of this.#nodes) {
      this.read(node);
      this.propose(node);
    }
    for (const node of this.#nodes) this.read(node);
  }

  tick(times = 1): void {
    for (let count = 0; count < times; count += 1) {
      for (const node of this.#nodes) this.group.on(node, () => node.node.tick());
      this.settle();
    }
  }

  hold(isLate: (message: Message) => boolean): void {
    this.#holds.push(isLate);
  }

  holdType(...types: readonly MessageType[]): void {
    this.hold(({ msgType }) => types.includes(msgType));
  }

  isolate(alone: StormNode): void {
    for (const { id } of this.#nodes) {
      this.group.blocked.add(`${id}>${alone.id}`);
      this.group.blocked.add(`${alone.id}>${id}`);
    }
  }

  reconnect(): void {
    this.group.blocked.clear();
  }

  /** Delivers the held messages and stops holding new ones. */
  release(order: "as sent" | "reversed" | "twice"): void {
    this.#holds = [];
    const late = this.late.splice(0);
    if (order === "reversed") late.reverse();
    if (order === "twice") late.push(...late);
    for (const message of late) {
      this.#deliver(message);
      this.settle();
    }
  }

  /** Makes all disks and state machines fast again. */
  hurry(): void {
    this.slowDisks.clear();
    this.slowMachines.clear();
    this.settle();
  }

  /** @throws unless the group converges by itself and then serves requests without delay. */
  heal(): void {
    this.reconnect();
    this.release("as sent");
    this.hurry();
    this.#agree();
    // A node that does not know it was removed would campaign forever.
    const members = this.leader.node.raft.tracker.ids();
    for (const node of this.#nodes) if (!members.includes(node.id)) this.isolate(node);
    // A node that has just voted or restarted may have to wait.
    this.tick(2 * ELECTION_TICKS);
    this.#agree();
    this.#expectMore("a proposal is not committed", "commits", () => this.propose());
    for (const id of this.leader.node.status().confState.voters) {
      this.#expectMore(`a read on voter ${id} is not confirmed`, "reads", () => this.read(this.node(id)));
    }
    const [successor] = this.followers;
    if (!this.leader.node.status().confState.voters.includes(successor.id)) return;
    this.#expectMore(`leadership is not transferred to node ${successor.id}`, "elections", () =>
      this.act(this.leader, ({ node }) => node.transferLeader(successor.id)),
    );
  }

  #agree(): void {
    for (let ticks = 0; !this.group.isInAgreement(); ticks += 1) {
      if (ticks > MAX_HEALING_TICKS) throw new Error(`no agreement ${ticks} ticks after the faults ended`);
      this.tick();
    }
  }

  #expectMore(otherwise: string, what: keyof StormGroup["seen"], act: () => void): void {
    const before = this.group.seen[what];
    act();
    if (this.group.seen[what] === before) throw new Error(`in an idle group, ${otherwise} at once`);
  }

  settle(): void {
    const { group } = this;
    for (let hop = 0; hop < MAX_HOPS; hop += 1) {
      for (const node of this.#nodes) this.#work(node);
      group.checkLeaders();
      if (group.wire.length === 0) return;
      for (const message of group.wire.splice(0)) {
        if (this.#holds.some((isLate) => isLate(message))) this.late.push(message);
        else this.#deliver(message);
      }
    }
    throw new Error(`the nodes still send messages after ${MAX_HOPS} rounds`);
  }

  #work(node: StormNode): void {
    const { group } = this;
    while (node.node.hasReady()) {
      group.takeReady(node);
      if (!this.slowDisks.has(node.id)) group.persist(node, node.inProgress.length);
      while (node.toApply.length > 0 && !this.slowMachines.has(node.id)) group.applyOne(node);
    }
    if (!this.slowDisks.has(node.id)) group.persist(node, node.inProgress.length);
    while (node.toApply.length > 0 && !this.slowMachines.has(node.id)) group.applyOne(node);
  }

  #deliver(message: Message): void {
    this.#delivered.push(message);
    this.group.deliver(message);
  }

  /** Describes the latest messages and the state of every node. */
  describe(): string {
    const recent = this.#delivered
      .slice(-REPORTED_MESSAGES)
      .map(({ from, to, msgType, term, index, reject, entries }) => {
        const words = `${from}→${to} ${MessageType[msgType]} t${term} i${index}`;
        return `${words}${entries.length > 0 ? ` ${entries.length} entries` : ""}${reject ? " rejected" : ""}`;
      });
    return [...recent, this.group.describe()].join("\n");
  }
}
