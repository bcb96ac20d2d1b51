// Converts the recorded inputs of a simulation's cores into a playground story. The playground has different disks, snapshots and
// runtime, so a message is sometimes missing, and the story may diverge from there.

import {
  asV2,
  ConfChangeType,
  type Message,
  MessageType,
  type NodeId,
  type RawNode,
} from "../../../src/raft/core/index.js";
import { messageOf } from "../../../src/util/thrown.js";
import { MAX_STEPS } from "../../../src/web/playground/session/session.js";
import { parseCommand } from "../../../src/web/playground/story/cases.js";
import { type Line, writeShort } from "../../../src/web/playground/story/lines.js";
import { Stage } from "../../../src/web/playground/story/stage.js";
import { runVerb } from "../../../src/web/playground/story/verbs.js";
import { type Flight, selectorOf } from "../../../src/web/playground/story/wire.js";
import type { CoreInput } from "./core-inputs.js";
import { withLateWrites } from "./late-writes.js";

/** Messages that never arrive are dropped once this many of one kind are in flight. */
const MANY_LOST = 4;
/** Nodes in the story never campaign by themselves, only at the points where they did in the simulation. */
const NEVER_TICKS = 1_000_000;

export interface PlaygroundStory {
  readonly text: string;
  readonly steps: number;
  /** The share of steps, from 0 to 1, in which a node had the same role and term as in the simulation. */
  readonly likeness: number;
}

/** Returns instructions for opening a story file. */
export function howToOpen({ steps, likeness }: Omit<PlaygroundStory, "text">, path: string): string {
  if (steps > MAX_STEPS) {
    return (
      `playground: ${path} has ${steps} steps, and the page opens at most ${MAX_STEPS}. Other seeds may fail sooner: ` +
      "npm run simulate -- --seeds 100 --first"
    );
  }
  return (
    `playground: npm run playground -- --story ${path} (${steps} steps; ` +
    `in ${Math.floor(100 * likeness)} % of them a node has the same role and term as in the simulation)`
  );
}

export function playgroundStory(
  title: string,
  voters: number,
  inputs: readonly CoreInput[],
): PlaygroundStory {
  // The first pass finds the messages that arrive, and the second drops the others.
  const arriving = new Set<number>();
  new StoryWriter(voters, inputs, arriving, false);
  const { lines, alike, compared, endedBy } = new StoryWriter(voters, inputs, arriving, true);
  const comment = endedBy === undefined ? title : `${title} After the last step, the core throws: ${endedBy}`;
  const commented = lines.map((line, at) => (at === 0 ? { ...line, comment } : line));
  return { text: writeShort(commented), steps: commented.length, likeness: alike / Math.max(compared, 1) };
}

class StoryWriter {
  readonly lines: Line[] = [];
  alike = 0;
  compared = 0;
  /** The error that the core threw, which may be the original failure. */
  endedBy: string | undefined;
  readonly #stage = new Stage();
  #written = 0;

  constructor(
    voters: number,
    inputs: readonly CoreInput[],
    private readonly arriving: Set<number>,
    private readonly dropsOthers: boolean,
  ) {
    const [first] = inputs;
    if (first === undefined) return;
    const ids = Array.from({ length: voters }, (_, at) => BigInt(at + 1));
    this.#do(`cluster ${ids.join(" ")} ${optionsOf(first.node)}`);
    this.#do("automatic");
    try {
      this.#write(inputs, new Set(ids));
    } catch (error) {
      this.endedBy = messageOf(error);
    }
  }

  /** `initialNodes` are the nodes whose first start is already part of the story. */
  #write(inputs: readonly CoreInput[], initialNodes: Set<NodeId>): void {
    const late = withLateWrites(inputs);
    for (const input of inputs) {
      const { node } = input;
      if (input.kind === "start") {
        if (!initialNodes.delete(node.id)) this.#start(node, input);
      } else if (input.kind === "persisted") {
        if (!late.has(input)) this.#setSlow(node.id, false);
        this.#compare(input);
      } else if (input.kind !== "ready") {
        if (late.has(input)) this.#setSlow(node.id, true);
        this.#give(input);
        if (this.dropsOthers) this.#dropLost();
      }
    }
  }

  #setSlow(id: NodeId, isSlow: boolean): void {
    if (this.#stage.machine(id).isDiskSlow !== isSlow) this.#do(`disk ${id} ${isSlow ? "slow" : "instant"}`);
  }

  #do(command: string): void {
    runVerb(this.#stage, parseCommand(command));
    this.lines.push({ command, comment: "" });
  }

  #start(node: RawNode, { term, lastIndex }: Extract<CoreInput, { kind: "start" }>): void {
    const { id } = node;
    if (!this.#stage.ids.includes(id)) {
      this.#do(`node ${id} ${optionsOf(node)}`);
      return;
    }
    const { raft } = this.#stage.node(id);
    const { unsyncedCount } = this.#stage.machine(id);
    // The write reached the disk, and only its acknowledgement was lost.
    if (unsyncedCount > 0 && raft.term === term && raft.log.lastIndex() === lastIndex) this.#do(`sync ${id}`);
    this.#do(`restart ${id}`);
  }

  #give(input: CoreInput): void {
    const { id } = input.node;
    switch (input.kind) {
      case "tick":
        this.#do(input.startsElection ? `campaign ${id}` : `tick ${id}`);
        return;
      case "message":
        this.#deliver(input.message);
        return;
      case "proposals":
        for (const size of input.sizes) {
          this.#written += 1;
          this.#do(`propose ${id} ${`w${this.#written}`.padEnd(size, ".")}`);
        }
        return;
      case "confChange":
        this.#do(`change ${id} ${changeWords(input.change)}`.trimEnd());
        return;
      case "read":
        this.#do(`read ${id} r${this.lines.length}`);
        return;
      case "snapshotRequest":
        this.#do(`request-snapshot ${id}`);
        return;
      case "transfer":
        this.#do(`transfer ${id} to=${input.peer}`);
        return;
      case "unreachable":
        if (this.#stage.knows(input.peer)) this.#do(`unreachable ${id} peer=${input.peer}`);
    }
  }

  /** Delivers the most similar message in flight, or skips the step if there is none. */
  #deliver(message: Message): void {
    const alike = this.#stage.flights.filter(({ message: other }) => isAlike(other, message));
    const best = alike.toSorted((a, b) => likeness(b.message, message) - likeness(a.message, message))[0];
    if (best === undefined) return;
    if (!this.dropsOthers) this.arriving.add(best.number);
    this.#do(`deliver ${selectorOf(this.#stage.flights, best)}`);
  }

  /** Drops a kind of message once many are in flight and none of them ever arrives. */
  #dropLost(): void {
    const kinds = new Map<string, Flight[]>();
    for (const flight of this.#stage.flights) {
      const kind = `${flight.message.to} from=${flight.message.from} type=${MessageType[flight.message.msgType]}`;
      const alike = kinds.get(kind);
      if (alike === undefined) kinds.set(kind, [flight]);
      else alike.push(flight);
    }
    for (const [kind, flights] of kinds) {
      if (flights.length < MANY_LOST || flights.some(({ number }) => this.arriving.has(number))) continue;
      this.#do(`drop ${kind}`);
    }
  }

  #compare({ node, role, term }: CoreInput): void {
    const { raft } = this.#stage.node(node.id);
    this.compared += 1;
    if (raft.role.kind === role && raft.term === term) this.alike += 1;
  }
}

function isAlike(one: Message, other: Message): boolean {
  return (
    one.from === other.from && one.to === other.to && one.msgType === other.msgType && one.term === other.term
  );
}

function likeness(one: Message, other: Message): number {
  return (
    Number(one.index === other.index) * 4 +
    Number(one.entries.length === other.entries.length) * 2 +
    Number(one.commit === other.commit)
  );
}

function optionsOf({ raft: { settings } }: RawNode): string {
  const onOff = (isOn: boolean): string => (isOn ? "on" : "off");
  const options = {
    "min-election-tick": NEVER_TICKS,
    "max-election-tick": NEVER_TICKS + 1,
    "election-tick": settings.electionTick,
    "heartbeat-tick": settings.heartbeatTick,
    "check-quorum": onOff(settings.checkQuorum),
    "pre-vote": onOff(settings.preVote),
    "skip-bcast-commit": onOff(settings.skipBcastCommit),
    "batch-append": onOff(settings.batchAppend),
    "max-size-per-msg": settings.maxSizePerMsg,
    "max-inflight": settings.maxInflightMsgs,
    reads: settings.readOnlyOption === "leaseBased" ? "lease" : "safe",
  };
  return Object.entries(options)
    .map(([name, value]) => `${name}=${value}`)
    .join(" ");
}

const LETTERS: Readonly<Record<ConfChangeType, string>> = {
  [ConfChangeType.AddNode]: "v",
  [ConfChangeType.AddLearnerNode]: "l",
  [ConfChangeType.RemoveNode]: "r",
};

function changeWords(change: Parameters<typeof asV2>[0]): string {
  return asV2(change)
    .changes.map(({ type, nodeId }) => `${LETTERS[type]}${nodeId}`)
    .join(" ");
}
