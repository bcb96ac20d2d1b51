// Describes a command in plain words, from its arguments and the state in which it finds the stage.

import type { NodeId, RawNode } from "../../../raft/core/index.js";
import type { Arguments } from "../story/arguments.js";
import type { Stage } from "../story/stage.js";
import { list, nodes, quoted } from "./remark.js";

type Words = (command: Arguments, stage: Stage) => string;

const WORDS: Readonly<Record<string, Words>> = {
  cluster: (command) =>
    `A cluster of ${nodes([...command.nodes, ...command.ids("learners")])}. There is no leader yet.`,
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
  crash: ({ node }, stage) =>
    stage.machine(node).isUp
      ? `Node ${node} loses power. Writes that its disk had not confirmed are lost.`
      : `Node ${node} is already without power.`,
  isolate: ({ node }) => `Node ${node} is cut off from all others.`,
  partition: explainPartition,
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
  "process-ready": ifReady("persists its state, sends its messages, and applies committed entries."),
  "store-ready": ifReady("starts a write. Messages that depend on it wait until the disk confirms it."),
  "forget-leader": ({ node }, stage) => explainForgetting(stage.node(node)),
  unreachable: (command) => `Node ${command.node} could not reach node ${command.value("peer")}.`,
  "request-snapshot": ({ node }) => `Node ${node} is told to ask its leader for a snapshot.`,
  log: (command) => {
    const ids = named(command);
    if (ids.length === 0) return "These are the logs.";
    return `${ids.length === 1 ? "This is the log" : "These are the logs"} of ${nodes(ids)}.`;
  },
  status: (command) =>
    `This is the state of ${command.nodes.length === 0 ? "every node" : nodes(named(command))}.`,
  progress: ({ node }, stage) =>
    stage.node(node).raft.role.kind === "leader"
      ? `This is what node ${node} knows about the other nodes' logs.`
      : `Node ${node} does not lead, so it knows nothing about the other nodes' logs.`,
  membership: ({ node }) => `These are the members that node ${node} knows.`,
};

/** Returns undefined if the effects of the command speak for themselves. */
export function explainCommand(name: string, command: Arguments, stage: Stage): string | undefined {
  return Object.hasOwn(WORDS, name) ? WORDS[name]?.(command, stage) : undefined;
}

function named(command: Arguments): NodeId[] {
  return [...new Set(command.nodes)];
}

function ifReady(words: string): Words {
  return ({ node }, stage) => `Node ${node} ${stage.node(node).hasReady() ? words : "has nothing to do."}`;
}

function explainPartition(command: Arguments, { ids, cuts }: Stage): string {
  const side = named(command);
  if (ids.every((id) => side.includes(id))) return "All nodes are on one side, so this cuts no link.";
  const all = [...cuts, new Set(side)];
  const groups = [...Map.groupBy(ids, (id) => all.map((cut) => cut.has(id)).join()).values()];
  return groups.length > 2
    ? `The earlier partition remains, so the network has ${groups.length} parts: ${groups.map(nodes).join("; ")}.`
    : `The network is partitioned: ${nodes(side)} on one side, the rest on the other.`;
}

function explainForgetting(node: RawNode): string {
  const { id, raft } = node;
  if (raft.role.kind === "leader") return `Node ${id} is the leader itself, so it has none to forget.`;
  if (node.status().softState.leaderId === 0n) return `Node ${id} has no leader to forget.`;
  const told = `Node ${id} is told that its leader is gone`;
  return raft.settings.readOnlyOption === "leaseBased"
    ? `${told}, but ignores that, because the leader may still hold a lease.`
    : `${told}.`;
}
