// Observes a stage and describes its events in plain words.

import type { LogIndex, Message, RawNode, StepOutcome, Term, TraceEvent } from "../../../raft/core/index.js";
import { Arguments } from "../story/arguments.js";
import type { DatadrivenCase } from "../story/cases.js";
import { text } from "../story/render.js";
import type { StageObserver } from "../story/stage.js";
import { explainDecision, explainRefusal } from "./decisions.js";
import { explainArrival } from "./messages.js";
import { list, merged, nodes, quoted, type Remark } from "./remark.js";

const WORDS: Readonly<Record<string, Words>> = {
  cluster: (command) => `A cluster of ${nodes(command.nodes)}. There is no leader yet.`,
  node: ({ node }) => `Node ${node} has started with an empty log. It waits to be added.`,
  automatic: () => "From now on, nodes store, send and apply automatically.",
  propose: ({ node, text }) => `A client asks node ${node} to write ${quoted(text)}.`,
  read: ({ node, text }) => `A client asks node ${node} for a read, ${quoted(text)}, that must not be stale.`,
  change: (command) => {
    const steps = command.words.map((word) => {
      const id = word.slice(1);
      if (word.startsWith("v")) return `make node ${id} a voter`;
      return word.startsWith("l") ? `make node ${id} a learner` : `remove node ${id}`;
    });
    return `Node ${command.node} is asked to ${steps.length === 0 ? "complete the membership change" : list(steps)}.`;
  },
  transfer: (command) => `Node ${command.node} is asked to let node ${command.value("to")} lead.`,
  crash: ({ node }) => `Node ${node} loses power. Writes that its disk had not confirmed are lost.`,
  isolate: ({ node }) => `Node ${node} is cut off from all others.`,
  partition: (command) =>
    `The network is partitioned: ${nodes(command.nodes)} on one side, the rest on the other.`,
  heal: () => "The network is healed.",
  compact: (command) =>
    `Node ${command.node} compacts its log up to entry ${command.value("up-to")}: its state machine has applied those entries.`,
  disk: (command) =>
    command.words.includes("slow")
      ? `The disk of node ${command.node} does not respond. Until it does, the node acknowledges nothing new.`
      : `The disk of node ${command.node} responds again.`,
  sync: (command) => {
    const what = command.value("up-to") === undefined ? "everything" : "some of the pending writes";
    return `The disk of node ${command.node} has written ${what}.`;
  },
  "process-ready": ({ node }) =>
    `Node ${node} persists its state, sends its messages, and applies committed entries.`,
  "store-ready": ({ node }) =>
    `Node ${node} starts a write. Messages that depend on it wait until the disk confirms it.`,
  "forget-leader": ({ node }) => `Node ${node} is told that its leader is gone.`,
  unreachable: (command) => `Node ${command.node} could not reach node ${command.value("peer")}.`,
  "request-snapshot": ({ node }) => `Node ${node} is told to ask its leader for a snapshot.`,
  log: () => "These are the logs.",
  status: () => "This is the state of every node.",
  progress: ({ node }) => `This is what node ${node} knows about the other nodes' logs.`,
  membership: ({ node }) => `These are the members that node ${node} knows.`,
};

/** Descriptions of commands that affect messages in a way that their arrival does not show. */
const CHOSEN: Readonly<Record<string, readonly [one: string, several: string]>> = {
  hold: ["A message is delayed.", "messages are delayed."],
  release: ["A message is released.", "messages are released."],
  duplicate: ["A message is duplicated.", "messages are duplicated."],
};

export class Narrator implements StageObserver {
  #command = "";
  /** The term of the last message's receiver, before it handled the message. */
  #termBefore: Term = 0n;
  #remarks: Remark[] = [];

  /** Starts collecting remarks for a new command. */
  begin({ command, args }: Pick<DatadrivenCase, "command" | "args">): void {
    this.#command = command;
    const words = explainCommand(command, new Arguments(args));
    this.#remarks = words === undefined ? [] : [{ nodes: [], words, weight: "plain" }];
  }

  decided(node: RawNode, event: TraceEvent, cause: Message | undefined): void {
    const context = { command: this.#command, cause, termBefore: this.#termBefore };
    this.#remarks.push(explainDecision(node, event, context));
  }

  arrived(message: Message, receiver: RawNode | undefined): void {
    if (receiver !== undefined) this.#termBefore = receiver.raft.term;
    this.#remarks.push(explainArrival(message, receiver));
  }

  responded({ id, raft }: RawNode, outcome: StepOutcome): void {
    if (!outcome.accepted) {
      // A refused campaign or target is already explained by the node's trace event. For a proposal, the two remarks are
      // identical and get merged.
      if (this.#command !== "campaign" && outcome.reason !== "notAVoter")
        this.#remarks.push(explainRefusal(id, outcome.reason));
      return;
    }
    if (outcome.appended === undefined) return;
    const isAlone = raft.tracker.ids().length === 1;
    const words = `{Node} appends it to its log as entry ${outcome.appended.index}${isAlone ? "" : ", and sends it to the others"}.`;
    this.#remarks.push({ nodes: [id], words, weight: "plain" });
  }

  chose(count: number): void {
    const words = explainChoice(this.#command, count);
    if (words !== undefined) this.#remarks.push({ nodes: [], words, weight: "plain" });
  }

  mayRead({ id }: RawNode, context: Uint8Array, index: LogIndex): void {
    const words = `{Node} may serve the read ${quoted(text(context))} when it has applied entry ${index}: nothing newer was committed before the request.`;
    this.#remarks.push({ nodes: [id], words, weight: "important" });
  }

  /** Returns the command's remarks. Details are included only if there is nothing else, and never for the `run` command. */
  take(): readonly Remark[] {
    const remarks = this.#remarks;
    const notable = remarks.filter(({ weight }) => weight !== "detail");
    return merged(notable.length > 0 || this.#command === "run" ? notable : remarks);
  }
}

type Words = (command: Arguments) => string;

/**
 * Commands whose effects speak for themselves have no description.
 * @param count the number of messages that the command selected
 */
function explainChoice(command: string, count: number): string | undefined {
  if (count === 0) return "There is no such message in flight.";
  const words = CHOSEN[command];
  return words && (count === 1 ? words[0] : `${count} ${words[1]}`);
}

function explainCommand(name: string, command: Arguments): string | undefined {
  return Object.hasOwn(WORDS, name) ? WORDS[name]?.(command) : undefined;
}
