// The commands of the stories. Each takes node numbers first, then words, then `key=value` options.

import { confChangeProposal } from "../../../raft/core/confchange/conf-change.js";
import { MessageType, type NodeId, type RawNode, type StepOutcome } from "../../../raft/core/index.js";
import { Arguments, changeOf, configOf } from "./arguments.js";
import type { DatadrivenCase } from "./cases.js";
import { entriesOf } from "./entries.js";
import { bytes, renderEntry, renderProgress } from "./render.js";
import type { Stage } from "./stage.js";
import type { Flight } from "./wire.js";

type Verb = (stage: Stage, command: Arguments) => void;

function request(stage: Stage, command: Arguments, call: (node: RawNode) => StepOutcome): void {
  stage.act(command.node, (node) => stage.respond(node, call(node)));
}

function targetsOf(stage: Stage, command: Arguments): NodeId[] {
  return command.nodes.length > 0 ? command.nodes : stage.ids;
}

/** Prints a description of each named node, or of all nodes if none is named. */
function printEach(stage: Stage, command: Arguments, describe: (node: RawNode) => string): void {
  for (const id of targetsOf(stage, command)) {
    stage.say(`${id}: ${stage.machine(id).isUp ? describe(stage.node(id)) : "down"}`);
  }
}

/**
 * Selects the messages to the named nodes, or to all nodes. Options such as `type=MsgAppend` and `from=1` filter them, and
 * `nth=2` picks the second match.
 */
function chosen(stage: Stage, command: Arguments): (flight: Flight) => boolean {
  const to = targetsOf(stage, command);
  const type = command.value("type");
  if (type !== undefined && !(type in MessageType)) throw new Error(`there is no message type ${type}`);
  const from = command.number("from");
  const nth = command.number("nth");
  if (nth === 0) throw new Error("nth must be at least 1");
  // A leader also sends to a member that was added but never started.
  const addressed = new Set(stage.flights.map(({ message }) => message.to));
  for (const id of to) if (!addressed.has(id)) stage.machine(id);
  if (from !== undefined) stage.machine(BigInt(from));
  const fitting = stage.flights.filter(
    ({ message }) =>
      to.includes(message.to) &&
      (type === undefined || MessageType[message.msgType] === type) &&
      (from === undefined || message.from === BigInt(from)),
  );
  const flights = new Set(nth === undefined ? fitting : fitting.slice(nth - 1, nth));
  return (flight) => flights.has(flight);
}

const VERBS: Readonly<Record<string, Verb>> = {
  /** `cluster 1 2 3 [learners=(4)] [options]` creates a cluster. With a seed, such as `seed=7`, the election timeouts differ. */
  cluster: (stage, command) => {
    const voters = [command.node, ...command.nodes.slice(1)];
    const learners = command.ids("learners");
    const config = configOf(command);
    for (const id of [...voters, ...learners]) stage.addNode(id, { voters, learners }, config);
  },
  /** `node 4` creates an empty node that waits to be added. */
  node: (stage, command) => stage.addNode(command.node, {}, configOf(command)),
  /** Makes nodes process their Readys automatically after every command. */
  automatic: (stage) => {
    stage.isAutomatic = true;
  },
  /** `run ticks=5` advances time for all nodes and delivers messages. */
  run: (stage, command) => stage.run(command.count("ticks")),
  campaign: (stage, command) => request(stage, command, (node) => node.campaign()),
  /** `tick 1 [times=3]` ticks a node, or all nodes if none is named. It delivers no messages. */
  tick: (stage, command) => {
    const ids = targetsOf(stage, command).filter((id) => command.nodes.length > 0 || stage.machine(id).isUp);
    for (let count = command.count("times"); count > 0; count -= 1) {
      for (const id of ids) stage.act(id, (node) => node.tick());
    }
  },
  propose: (stage, command) => {
    request(stage, command, (node) => node.propose(bytes(""), bytes(command.text)));
  },
  /** `change 1 v4 r3 [transition=explicit]` proposes a membership change. Without changes, it leaves the joint configuration. */
  change: (stage, command) => {
    request(stage, command, (node) => node.step(confChangeProposal(changeOf(command))));
  },
  read: (stage, command) => {
    request(stage, command, (node) => node.readIndex(bytes(command.text)));
  },
  transfer: (stage, command) => {
    const to = command.required("to");
    request(stage, command, (node) => node.transferLeader(to));
  },
  "request-snapshot": (stage, command) => {
    request(stage, command, (node) => node.requestSnapshot());
  },
  "forget-leader": (stage, command) => stage.act(command.node, (node) => node.forgetLeader()),
  unreachable: (stage, command) => {
    const peer = command.required("peer");
    if (!stage.knows(peer)) throw new Error(`there is no node ${peer}`);
    if (peer === command.node) throw new Error("peer must be another node");
    stage.act(command.node, (node) => node.reportUnreachable(peer));
  },
  /** Shows a Ready and processes it completely. */
  "process-ready": (stage, command) => stage.takeReady(command.node, true),
  /** Shows a Ready and stores it without syncing. */
  "store-ready": (stage, command) => stage.takeReady(command.node, false),
  /** Syncs all stored Readys, or only those `up-to` a given one. */
  sync: (stage, command) => stage.sync(command.node, command.number("up-to")),
  /** `disk 2 slow` makes the disk complete writes only on `sync`. `disk 2 instant` restores the default. */
  disk: (stage, command) => {
    const speed = command.word;
    if (speed !== "slow" && speed !== "instant") throw new Error("a disk must be slow or instant");
    stage.machine(command.node).isDiskSlow = speed === "slow";
    if (speed === "instant") stage.sync(command.node);
  },
  /** `deliver 2 3 [type=MsgAppend] [from=1] [nth=2]` delivers matching messages that are in flight now. */
  deliver: (stage, command) => stage.deliver(chosen(stage, command)),
  drop: (stage, command) => stage.drop(chosen(stage, command)),
  duplicate: (stage, command) => stage.duplicate(chosen(stage, command)),
  /** Makes `run` and `stabilize` skip these messages until `release`. */
  hold: (stage, command) => stage.hold(chosen(stage, command), true),
  release: (stage, command) => stage.hold(chosen(stage, command), false),
  /** Runs until nothing is left to do. With `quiet`, only decisions are shown. */
  stabilize: (stage, command) => stage.stabilize(targetsOf(stage, command), command.has("quiet")),
  isolate: (stage, command) => stage.cut([command.node]),
  /** `partition 1 2` separates these nodes from all others. */
  partition: (stage, command) => stage.cut([command.node, ...command.nodes]),
  heal: (stage) => stage.heal(),
  crash: (stage, command) => stage.crash(command.node),
  restart: (stage, command) => stage.restart(command.node),
  /** `compact 1 up-to=5` */
  compact: (stage, command) => stage.machine(command.node).compact(command.required("up-to")),
  status: (stage, command) =>
    printEach(stage, command, (node) => {
      const { softState, hardState, applied, lastIndex } = node.status();
      return (
        `${softState.raftState} term=${hardState.term} leader=${softState.leaderId} ` +
        `last=${lastIndex} commit=${hardState.commit} applied=${applied}`
      );
    }),
  progress: (stage, command) => {
    for (const peer of stage.node(command.node).status().progress ?? []) stage.say(renderProgress(peer));
  },
  membership: (stage, command) => stage.say(stage.describeMembership(command.node)),
  log: (stage, command) =>
    printEach(stage, command, ({ raft }) => entriesOf(raft).map(renderEntry).join(", ") || "(no entries)"),
};

/** Runs one command and returns what it shows. */
export function runVerb(stage: Stage, current: Pick<DatadrivenCase, "command" | "args">): string {
  const verb = Object.hasOwn(VERBS, current.command) ? VERBS[current.command] : undefined;
  if (verb === undefined) throw new Error(`there is no command "${current.command}"`);
  const command = new Arguments(current.args);
  return stage.perform(() => {
    verb(stage, command);
    command.requireUsed(current.command);
  });
}
