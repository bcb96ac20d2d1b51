// Describes story commands in plain words. Commands whose effects speak for themselves have no description.

import type { Arguments } from "../story/arguments.js";
import { list, nodes, quoted } from "./remark.js";

type Words = (command: Arguments) => string;

const WORDS: Readonly<Record<string, Words>> = {
  cluster: (command) => `A cluster of ${nodes(command.nodes)}. There is no leader yet.`,
  node: ({ node }) => `Node ${node} is there, empty. It waits to be added.`,
  automatic: () => "Nodes store, send and apply by themselves, as soon as they can.",
  propose: ({ node, text }) => `A client asks node ${node} to write ${quoted(text)}.`,
  read: ({ node, text }) => `A client asks node ${node} for a read, ${quoted(text)}, that must not be stale.`,
  change: (command) => {
    const steps = command.words.map((word) => {
      const id = word.slice(1);
      if (word.startsWith("v")) return `make node ${id} a voter`;
      return word.startsWith("l") ? `let node ${id} follow as a learner` : `remove node ${id}`;
    });
    return `Node ${command.node} is asked to ${steps.length === 0 ? "complete the change of members" : list(steps)}.`;
  },
  transfer: (command) => `Node ${command.node} is asked to let node ${command.value("to")} lead.`,
  crash: ({ node }) => `Node ${node} loses power. What its disk had not confirmed is gone.`,
  isolate: ({ node }) => `Node ${node} is cut off from all others.`,
  partition: (command) =>
    `The network breaks in two: ${nodes(command.nodes)} on one side, the others on the other.`,
  heal: () => "The network is healed.",
  compact: (command) =>
    `Node ${command.node} compacts its log up to entry ${command.value("up-to")}: its state has all of that.`,
  disk: (command) =>
    command.words.includes("slow")
      ? `The disk of node ${command.node} does not respond. Until it does, the node promises nothing new.`
      : `The disk of node ${command.node} responds again.`,
  sync: (command) => {
    const what = command.value("up-to") === undefined ? "everything" : "a part of what it was given";
    return `The disk of node ${command.node} has written ${what}.`;
  },
  "process-ready": ({ node }) =>
    `Node ${node} stores what it must not forget, sends its messages, and applies what is committed.`,
  "store-ready": ({ node }) =>
    `Node ${node} writes, and its disk has not confirmed yet: what depends on that is not sent.`,
  "forget-leader": ({ node }) => `Node ${node} is told that its leader is gone.`,
  unreachable: (command) => `Node ${command.node} could not reach node ${command.value("peer")}.`,
  "request-snapshot": ({ node }) => `Node ${node} is told to ask its leader for a snapshot.`,
  log: () => "These are the logs.",
  status: () => "This is the state of every node.",
  progress: ({ node }) => `This is what node ${node} knows of the others' logs.`,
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
