// Describes story commands in plain words. Commands whose effects speak for themselves have no description.

import type { Arguments } from "../story/arguments.js";
import { list, nodes, quoted } from "./remark.js";

type Words = (command: Arguments) => string;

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

/** @param count the number of messages that the command selected */
export function explainChoice(command: string, count: number): string | undefined {
  if (count === 0) return "There is no such message in flight.";
  const words = CHOSEN[command];
  return words && (count === 1 ? words[0] : `${count} ${words[1]}`);
}

export function explainCommand(name: string, command: Arguments): string | undefined {
  return Object.hasOwn(WORDS, name) ? WORDS[name]?.(command) : undefined;
}
