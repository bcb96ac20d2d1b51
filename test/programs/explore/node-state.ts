// A group has far more states than any of its nodes. So each state of a node is stored once, with the transitions that were taken
// from it, and the core runs only when a state gets an input for the first time.

import type { Message, ReadState, StateRole } from "../../../src/raft/core/index.js";
import { checkInvariants } from "../../../src/raft/core/raft/invariants.js";
import { describeEntry, describeMessage } from "./describe.js";
import { fingerprint, numberOf } from "./fingerprint.js";
import { entriesIn, entriesOf } from "./jumps.js";
import { type Disk, type Input, Replica, type Work, withEntries } from "./replica.js";
import type { Scenario } from "./scenarios.js";

/** Work that waits for its turn. */
export interface Task {
  readonly key: number;
  readonly name: string;
  readonly work: Work;
  /** The node that the work came from. A relayed message names another one. */
  readonly from: number;
  /** The term of that node at the time. */
  readonly term: number;
  readonly to: number;
}

export interface NodeState {
  readonly key: number;
  readonly id: number;
  readonly role: StateRole;
  readonly term: number;
  readonly log: readonly string[];
  readonly durableLog: readonly string[];
  /** How many entries of `log` are committed. */
  readonly committed: number;
  /** The voters, in two halves during a joint change. */
  readonly voters: readonly (readonly number[])[];
  readonly disk: Disk;
  /** The disk with the entries of the oldest pending write, but not its hard state. */
  readonly tornDisk: Disk | undefined;
  /** A `RawNode` cannot be copied, so this repeats the inputs that led to the state. */
  readonly rebuild: () => Replica;
  readonly transitions: Map<string, Transition>;
}

export interface Transition {
  readonly state: NodeState;
  readonly tasks: readonly Task[];
  readonly reads: readonly ReadState[];
}

export class NodeStates {
  /** How many transitions the core has computed. */
  runs = 0;
  readonly #states = new Map<string, NodeState>();
  readonly #starts = new Map<Disk, Transition>();

  constructor(readonly scenario: Scenario) {}

  start(id: number, disk: Disk): Transition {
    const transition =
      this.#starts.get(disk) ??
      this.#run(
        () => new Replica(this.scenario, id, disk),
        () => {},
      );
    this.#starts.set(disk, transition);
    return transition;
  }

  /** @param name identifies the input */
  step(state: NodeState, name: string, input: Input): Transition {
    const known = state.transitions.get(name);
    if (known !== undefined) return known;
    const transition = this.#run(state.rebuild, input);
    state.transitions.set(name, transition);
    return transition;
  }

  #run(rebuild: () => Replica, input: Input): Transition {
    this.runs += 1;
    const replica = rebuild();
    const { work, reads } = replica.handle(input);
    const print = fingerprint(replica);
    const state = this.#states.get(print) ?? stateOf(replica, this.#states.size, followedBy(rebuild, input));
    this.#states.set(print, state);
    return { state, tasks: work.map(taskFrom(state)), reads };
  }
}

function followedBy(rebuild: () => Replica, input: Input): () => Replica {
  return () => {
    const replica = rebuild();
    replica.handle(input);
    return replica;
  };
}

function stateOf(
  { id, node, disk, writes, snapshot }: Replica,
  key: number,
  rebuild: () => Replica,
): NodeState {
  checkInvariants(node.raft);
  const { log, role, term, tracker } = node.raft;
  const { incoming, outgoing } = tracker.conf.voters;
  const compacted = entriesIn(snapshot);
  const pending = writes[0]?.entries ?? [];
  return {
    key,
    id,
    role: role.kind,
    term: Number(term),
    log: [...compacted, ...entriesOf(node)],
    durableLog: [...entriesIn(disk.snapshot), ...disk.entries.map(describeEntry)],
    committed: compacted.length + Number(log.committed + 1n - log.firstIndex()),
    voters: [incoming, outgoing].filter(({ size }) => size > 0).map((half) => half.ids().map(Number)),
    disk,
    tornDisk: pending.length === 0 ? undefined : withEntries(disk, pending),
    rebuild,
    transitions: new Map(),
  };
}

function taskFrom({ id, term }: NodeState): (work: Work) => Task {
  return (work) => {
    const [name, to] = isMessage(work) ? [describeMessage(work), Number(work.to)] : [`${work} ${id}`, id];
    return { key: numberOf(`${name} ${id} ${term}`), name, work, from: id, term, to };
  };
}

export function isMessage(work: Work): work is Message {
  return typeof work !== "string";
}
