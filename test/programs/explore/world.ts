// The state of a whole group: its nodes, the work that waits, and the faults in effect. Left alone, the work is done in the order in
// which it arose. A move changes a copy of a world, which is cheap, because all parts are immutable and shared.

import { numberOf } from "./fingerprint.js";
import { checkReadRule, type History, NO_HISTORY, recordTransition } from "./guarantees.js";
import { isMessage, type NodeState, type NodeStates, type Task, type Transition } from "./node-state.js";
import { bootstrappedDisk, type Disk } from "./replica.js";

/** A move that does not exist, or is not possible at its place in a schedule. */
export class InvalidSchedule extends Error {}

export class World {
  private constructor(
    readonly states: NodeStates,
    /** The ids count from 1. */
    public nodes: readonly NodeState[],
    public history: History = NO_HISTORY,
    public queue: readonly Task[] = [],
    /** Delayed messages. Schedules name them by position, so a released one leaves a gap. */
    public held: readonly (Task | undefined)[] = [],
    /** The names of the tasks that are passed over, such as `flush 2`. */
    public stalled: readonly string[] = [],
    /** The nodes that are cut off from the others. */
    public side: readonly number[] = [],
  ) {}

  static bootstrap(states: NodeStates): World {
    const { scenario } = states;
    const ids = [...scenario.voters, ...(scenario.learners ?? [])].sort();
    return new World(
      states,
      ids.map((id) => states.start(id, bootstrappedDisk(scenario)).state),
    );
  }

  copy(): World {
    return new World(this.states, this.nodes, this.history, this.queue, this.held, this.stalled, this.side);
  }

  /** Numbers that are equal exactly for equal worlds. */
  key(): number[] {
    const { nodes, history, queue, held, stalled, side } = this;
    const key = [history.key, queue.length, stalled.length, side.length, ...side];
    for (const node of nodes) key.push(node.key);
    for (const task of queue) key.push(task.key);
    for (const name of stalled) key.push(numberOf(name));
    held.forEach((task, position) => {
      if (task !== undefined) key.push(position, task.key);
    });
    return key;
  }

  node(id: number): NodeState {
    const node = this.nodes[id - 1];
    if (node === undefined) throw new InvalidSchedule(`there is no node ${id}`);
    return node;
  }

  /** The task whose turn it is. */
  get next(): Task | undefined {
    return this.queue.find(({ name }) => !this.stalled.includes(name));
  }

  takeNext(): Task | undefined {
    const { next } = this;
    if (next !== undefined) this.queue = this.queue.toSpliced(this.queue.indexOf(next), 1);
    return next;
  }

  perform(task: Task): void {
    const transition = this.states.step(this.node(task.to), task.name, (replica) =>
      replica.perform(task.work),
    );
    this.enter(transition);
    checkReadRule(task, transition);
  }

  restart(id: number, disk: Disk): void {
    this.queue = this.queue.filter(({ work, to }) => isMessage(work) || to !== id);
    this.enter(this.states.start(id, disk));
  }

  /** Loses all messages between `side` and the other nodes, including those under way. Delayed ones may still arrive. */
  cut(side: readonly number[]): void {
    this.side = side;
    this.queue = this.#deliverable(this.queue);
  }

  /** @throws Violation */
  enter(transition: Transition): void {
    const { state, tasks } = transition;
    this.nodes = this.nodes.with(state.id - 1, state);
    if (tasks.length > 0) this.queue = [...this.queue, ...this.#deliverable(tasks)];
    this.history = recordTransition(this.history, transition, this.nodes);
  }

  #deliverable(tasks: readonly Task[]): Task[] {
    return tasks.filter(({ from, to }) => this.side.includes(from) === this.side.includes(to));
  }
}
