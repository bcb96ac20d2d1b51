// The nodes of one story and the network between them. Nothing happens unless a command causes it.

import {
  type ConfigInput,
  type ConfState,
  type LogIndex,
  type Message,
  MessageType,
  type NodeId,
  type RawNode,
  type Ready,
  type StepOutcome,
  type TraceEvent,
} from "../../../raft/core/index.js";
import { Machine } from "./machine.js";
import { renderConfState, renderMessage, renderReady, renderTrace } from "./render.js";
import { type Flight, Wire } from "./wire.js";

/** How long a message is in flight while `run` advances time. */
const LATENCY_TICKS = 1;
const MAX_ROUNDS = 200;
/** A story may come from an unknown source, and must not keep the browser busy for long. */
const MAX_NODES = 100;

/** Receives the events of a stage, for callers that need more than lines of text. */
export interface StageObserver {
  /** Called after the input that caused a decision. `cause` is set if that input was a message. */
  decided(node: RawNode, event: TraceEvent, cause: Message | undefined): void;
  /** Called before the receiver handles the message. `receiver` is undefined if the message is lost. */
  arrived(message: Message, receiver: RawNode | undefined): void;
  /** Called with the outcome of a request to a node. */
  responded(node: RawNode, outcome: StepOutcome): void;
  /** Called with the number of in-flight messages that a command selected. */
  chose(count: number): void;
  /** Called when a requested read is confirmed. */
  mayRead(node: RawNode, context: Uint8Array, index: LogIndex): void;
}

export class Stage {
  readonly #machines = new Map<NodeId, Machine>();
  readonly #wire = new Wire();
  /** The partitions. Each set separates its nodes from all others. */
  #cuts: readonly ReadonlySet<NodeId>[] = [];
  #lines: string[] = [];
  /** If true, only decisions are written to the output. */
  #isQuiet = false;
  /** If true, nodes process their Readys as soon as they have them. */
  isAutomatic = false;
  #nowTicks = 0;

  constructor(private readonly observer?: StageObserver) {}

  /** Runs a command's work and returns the lines it produced. */
  perform(work: () => void): string {
    this.#lines = [];
    work();
    if (this.isAutomatic) this.#quietly(() => this.#processReadys());
    return this.#lines.length === 0 ? "ok" : this.#lines.join("\n");
  }

  say(line: string): void {
    this.#lines.push(line);
  }

  #detail(line: string): void {
    if (!this.#isQuiet) this.say(line);
  }

  #quietly(work: () => void): void {
    const before = this.#isQuiet;
    this.#isQuiet = true;
    work();
    this.#isQuiet = before;
  }

  /** Adds a node that is bootstrapped with these members. Without members, the node waits to be added to the cluster. */
  addNode(
    id: NodeId,
    members: Partial<Pick<ConfState, "voters" | "learners">>,
    config: Partial<ConfigInput>,
  ): void {
    if (this.#machines.has(id)) throw new Error(`node ${id} already exists`);
    if (this.#machines.size >= MAX_NODES) throw new Error(`a story has at most ${MAX_NODES} nodes`);
    const lines = this.#lines.length;
    const input: ConfigInput = {
      maxSizePerMsg: 1024,
      randomInt: (min) => min,
      ...config,
      id,
      trace: (event) => this.say(`${id} ${renderTrace(event)}`),
    };
    const machine = new Machine(members, input, (node, event, cause) => {
      if (this.#machines.has(id)) this.observer?.decided(node, event, cause);
    });
    // Discard the startup output, which only says that the new node has no leader.
    this.#lines.length = lines;
    this.#machines.set(id, machine);
  }

  get machines(): readonly Machine[] {
    return [...this.#machines.values()];
  }

  get ids(): NodeId[] {
    return [...this.#machines.keys()];
  }

  get flights(): readonly Flight[] {
    return this.#wire.flights;
  }

  machine(id: NodeId): Machine {
    const machine = this.#machines.get(id);
    if (machine === undefined) throw new Error(`there is no node ${id}`);
    return machine;
  }

  /** Whether the node exists, or is a member that was added but never started. */
  knows(id: NodeId): boolean {
    const isMember = this.machines.some(
      (machine) => machine.isUp && machine.node.raft.tracker.ids().includes(id),
    );
    return isMember || this.#machines.has(id);
  }

  node(id: NodeId): RawNode {
    return this.machine(id).node;
  }

  respond(node: RawNode, outcome: StepOutcome): void {
    this.observer?.responded(node, outcome);
    if (!outcome.accepted) this.say(`dropped: ${outcome.reason}`);
    else if (outcome.appended !== undefined) {
      this.say(`appended at ${outcome.appended.index}/${outcome.appended.term}`);
    }
  }

  act(id: NodeId, input: (node: RawNode) => unknown): void {
    this.machine(id).act(input);
  }

  /** Takes the Ready, shows it and stores it. Also syncs the disk if `isDurable` is true. */
  takeReady(id: NodeId, isDurable: boolean): void {
    const machine = this.machine(id);
    if (!machine.node.hasReady()) {
      this.#detail(`${id} has nothing to do`);
      return;
    }
    const ready = machine.store();
    this.#show(id, ready);
    for (const read of ready.readStates) this.observer?.mayRead(machine.node, read.requestCtx, read.index);
    this.#send(ready.messages);
    if (isDurable) this.sync(id);
  }

  #show(id: NodeId, ready: Ready): void {
    if (this.#isQuiet) return;
    this.#detail(`Ready ${ready.number} of ${id}:`);
    for (const line of renderReady(ready)) this.#detail(`  ${line}`);
  }

  #send(messages: readonly Message[]): void {
    this.#wire.send(messages, this.#nowTicks);
  }

  /** Syncs all Readys that the node has stored, or only those up to the number `upTo`. */
  sync(id: NodeId, upTo?: number): void {
    this.#send(this.machine(id).sync(upTo));
  }

  /** Delivers the selected messages now. The work that they cause is left for later. */
  deliver(isChosen: (flight: Flight) => boolean): void {
    this.#choose("deliver", isChosen);
    for (const { message } of this.#wire.take(isChosen)) this.#deliver(message);
  }

  #choose(verb: string, isChosen: (flight: Flight) => boolean): readonly Flight[] {
    const chosen = this.flights.filter(isChosen);
    this.observer?.chose(chosen.length);
    if (chosen.length === 0) this.#detail(`nothing to ${verb}`);
    return chosen;
  }

  #deliver(message: Message): void {
    const receiver = this.isCut(message) ? undefined : this.#machines.get(message.to);
    const isLost = receiver?.isUp !== true;
    this.#detail(`${renderMessage(message)}${isLost ? " (lost)" : ""}`);
    this.observer?.arrived(message, isLost ? undefined : receiver.node);
    const sender = this.#machines.get(message.from);
    if (message.msgType === MessageType.MsgSnapshot && sender?.isUp === true) {
      sender.act((node) => node.reportSnapshot(message.to, isLost ? "failure" : "finish"));
    }
    if (!isLost) receiver.act((node) => node.step(message), message);
  }

  /** Drops the selected messages. */
  drop(isChosen: (flight: Flight) => boolean): void {
    this.#choose("drop", isChosen);
    for (const { message } of this.#wire.take(isChosen)) {
      this.#detail(`${renderMessage(message)} (lost)`);
      this.observer?.arrived(message, undefined);
    }
  }

  duplicate(isChosen: (flight: Flight) => boolean): void {
    this.#send(this.#choose("duplicate", isChosen).map(({ message }) => message));
  }

  hold(isChosen: (flight: Flight) => boolean, isHeld: boolean): void {
    this.#choose(isHeld ? "hold" : "release", isChosen);
    this.#wire.hold(isChosen, isHeld);
  }

  /**
   * Alternates between processing Readys and delivering messages until these nodes have nothing left to do. Disks sync
   * immediately unless they are set to slow.
   */
  stabilize(ids: readonly NodeId[], isQuiet: boolean): void {
    if (isQuiet) this.#quietly(() => this.#stabilize(ids));
    else this.#stabilize(ids);
  }

  #stabilize(ids: readonly NodeId[]): void {
    for (let round = 0; round < MAX_ROUNDS; round += 1) {
      const working = ids.filter((id) => this.#hasWork(id));
      for (const id of working) this.takeReady(id, !this.machine(id).isDiskSlow);
      const due = this.#wire.take(({ message, isHeld }) => !isHeld && ids.includes(message.to));
      for (const { message } of due) this.#deliver(message);
      if (working.length === 0 && due.length === 0) return;
    }
    throw new Error(`the cluster is not stable after ${MAX_ROUNDS} rounds`);
  }

  #hasWork(id: NodeId): boolean {
    const machine = this.machine(id);
    return machine.isUp && machine.node.hasReady();
  }

  #processReadys(): void {
    for (let round = 0; round < MAX_ROUNDS; round += 1) {
      const working = this.ids.filter((id) => this.#hasWork(id));
      if (working.length === 0) return;
      for (const id of working) this.takeReady(id, !this.machine(id).isDiskSlow);
    }
    throw new Error(`nodes still have work after ${MAX_ROUNDS} rounds`);
  }

  /** Advances time for all nodes. Messages arrive after {@link LATENCY_TICKS}, and nodes process their Readys. */
  run(ticks: number): void {
    this.#quietly(() => {
      for (let count = 0; count < ticks; count += 1) {
        this.#nowTicks += 1;
        for (const machine of this.machines) if (machine.isUp) machine.act((node) => node.tick());
        this.#processReadys();
        const due = this.#wire.take(
          ({ isHeld, sentAtTick }) => !isHeld && sentAtTick + LATENCY_TICKS <= this.#nowTicks,
        );
        for (const { message } of due) this.#deliver(message);
        this.#processReadys();
      }
    });
  }

  /**
   * Partitions these nodes from all others, in both directions. Earlier partitions remain.
   * @throws if one of the nodes does not exist
   */
  cut(ids: readonly NodeId[]): void {
    for (const id of ids) this.machine(id);
    this.#cuts = [...this.#cuts, new Set(ids)];
  }

  get cuts(): readonly ReadonlySet<NodeId>[] {
    return this.#cuts;
  }

  isCut({ from, to }: Pick<Message, "from" | "to">): boolean {
    return this.#cuts.some((side) => side.has(from) !== side.has(to));
  }

  /** Removes all partitions. Messages that were in flight across a partition are lost. */
  heal(): void {
    this.#wire.take(({ message }) => this.isCut(message));
    this.#cuts = [];
  }

  /** Kills the node's process. Its unsynced writes and the messages in flight from it are lost. */
  crash(id: NodeId): void {
    this.machine(id).crash();
    this.#wire.take(({ message }) => message.from === id);
  }

  restart(id: NodeId): void {
    this.crash(id);
    this.machine(id).start();
  }

  describeMembership(id: NodeId): string {
    return renderConfState(this.node(id).status().confState);
  }
}
