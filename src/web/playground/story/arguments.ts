// Parses the arguments of a command: node numbers first, then words, then `key=value` options.

import {
  ConfChangeTransition,
  ConfChangeType,
  type ConfChangeV2,
  type ConfigInput,
  type NodeId,
} from "../../../raft/core/index.js";
import { type DatadrivenArg, writtenArg } from "./cases.js";

const MAX_NUMBER = 1_000_000_000;
/** Stories arrive in links from unknown authors, so no command may keep the browser busy for long. */
export const MAX_COUNT = 1_000;

export class Arguments {
  readonly #args: readonly DatadrivenArg[];
  readonly #used = new Set<DatadrivenArg>();

  constructor(args: readonly DatadrivenArg[]) {
    this.#args = args;
  }

  /** The node numbers, which are the numeric arguments without a value. */
  get nodes(): NodeId[] {
    return this.#plain(isNumber).map(BigInt);
  }

  /** The first node number. */
  get node(): NodeId {
    const [node] = this.#plain(isNumber, 1);
    if (node === undefined) throw new Error("a node id is required");
    return BigInt(node);
  }

  /** The words that are neither numbers nor options. */
  get words(): string[] {
    return this.#plain((word) => !isNumber(word));
  }

  /** The first such word. */
  get word(): string | undefined {
    return this.#plain((word) => !isNumber(word), 1)[0];
  }

  has(word: string): boolean {
    return this.#plain((given) => given === word).length > 0;
  }

  /** Everything after the node number, including other numbers and `x=1`. This is the text of a proposal or a read. */
  get text(): string {
    const [node = "", ...words] = this.#args.map(writtenArg);
    if (!isNumber(node)) throw new Error(`the node id must come before "${node}"`);
    for (const arg of this.#args) this.#used.add(arg);
    return words.join(" ");
  }

  #plain(isWanted: (word: string) => boolean, most = Number.POSITIVE_INFINITY): string[] {
    const wanted = this.#args
      .filter(({ key, values }) => values.length === 0 && isWanted(key))
      .slice(0, most);
    for (const arg of wanted) this.#used.add(arg);
    return wanted.map(({ key }) => key);
  }

  /** @throws if an argument was not used, because it is misspelt, surplus or meant for another command */
  requireUsed(command: string): void {
    const unused = this.#args.find((arg) => !this.#used.has(arg));
    if (unused === undefined) return;
    const { key, values } = unused;
    throw new Error(
      values.length > 0 ? `${command} has no option ${key}` : `${command} does not accept "${key}"`,
    );
  }

  #values(key: string): readonly string[] {
    const given = this.#args.filter((arg) => arg.key === key && arg.values.length > 0);
    if (given.length > 1) throw new Error(`${key} is given more than once`);
    for (const arg of given) this.#used.add(arg);
    return given[0]?.values ?? [];
  }

  value(key: string): string | undefined {
    const values = this.#values(key);
    if (values.length > 1) throw new Error(`${key} takes one value, not ${values.length}`);
    return values[0];
  }

  /** Parses a list of ids, such as `learners=4`, `learners=(4 5)` or `learners=(4, 5)`. */
  ids(key: string): NodeId[] {
    return this.#values(key)
      .join(" ")
      .split(" ")
      .filter((id) => id !== "")
      .map((id) => BigInt(checked(key, id)));
  }

  number(key: string): number | undefined {
    const value = this.value(key);
    return value === undefined ? undefined : checked(key, value);
  }

  /** Returns a numeric option that the command requires. */
  required(key: string): bigint {
    const number = this.number(key);
    if (number === undefined) throw new Error(`${key}=… is missing`);
    return BigInt(number);
  }

  /** Returns a repeat count, which defaults to 1. */
  count(key: string): number {
    return checked(key, this.value(key) ?? "1", MAX_COUNT);
  }

  isOn(key: string): boolean | undefined {
    const value = this.value(key);
    if (value === undefined) return undefined;
    if (value === "on" || value === "off") return value === "on";
    throw new Error(`${key} must be on or off, not ${value}`);
  }
}

function isNumber(word: string): boolean {
  return /^\d+$/.test(word);
}

function checked(key: string, value: string, most = MAX_NUMBER): number {
  if (isNumber(value) && Number(value) <= most) return Number(value);
  throw new Error(`${key} must be a number up to ${most}, not ${value}`);
}

/** Converts the options of `cluster` and `node` to the core's configuration. */
export function configOf(command: Arguments): Partial<ConfigInput> {
  const priority = command.number("priority");
  const seed = command.number("seed");
  const isForwarding = command.isOn("forwarding");
  const entries: [keyof ConfigInput, unknown][] = [
    ["preVote", command.isOn("pre-vote")],
    ["checkQuorum", command.isOn("check-quorum")],
    ["batchAppend", command.isOn("batch-append")],
    ["skipBcastCommit", command.isOn("skip-bcast-commit")],
    ["stepDownOnRemoval", command.isOn("step-down-on-removal")],
    ["disableProposalForwarding", isForwarding === undefined ? undefined : !isForwarding],
    ["electionTick", command.number("election-tick")],
    ["minElectionTick", command.number("min-election-tick")],
    ["maxElectionTick", command.number("max-election-tick")],
    ["heartbeatTick", command.number("heartbeat-tick")],
    ["maxInflightMsgs", command.number("max-inflight")],
    ["maxSizePerMsg", command.number("max-size-per-msg")],
    ["maxUncommittedSize", command.number("max-uncommitted")],
    ["maxCommittedSizePerReady", command.number("max-committed-per-ready")],
    ["maxApplyUnpersistedLogLimit", command.number("apply-unpersisted")],
    ["readOnlyOption", readOnlyOptionOf(command)],
    ["priority", priority === undefined ? undefined : BigInt(priority)],
    ["randomInt", seed === undefined ? undefined : randomIntOf(seed)],
  ];
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
}

function readOnlyOptionOf(command: Arguments): ConfigInput["readOnlyOption"] {
  const reads = command.value("reads");
  if (reads === undefined || reads === "safe") return undefined;
  if (reads === "lease") return "leaseBased";
  throw new Error(`reads must be safe or lease, not ${reads}`);
}

const CHANGES: Readonly<Record<string, ConfChangeType>> = {
  v: ConfChangeType.AddNode,
  l: ConfChangeType.AddLearnerNode,
  r: ConfChangeType.RemoveNode,
};

const TRANSITIONS: Readonly<Record<string, ConfChangeTransition>> = {
  auto: ConfChangeTransition.Auto,
  implicit: ConfChangeTransition.Implicit,
  explicit: ConfChangeTransition.Explicit,
};

/** Parses a membership change: `v4` adds node 4 as a voter, `l4` adds it as a learner, and `r4` removes it. */
export function changeOf(command: Arguments): ConfChangeV2 {
  const changes = command.words.map((word) => {
    const type = CHANGES[word.charAt(0)];
    const nodeId = word.slice(1);
    if (type === undefined || !isNumber(nodeId))
      throw new Error(`a change must look like v4, l4 or r4, not ${word}`);
    return { $typeName: "eraftpb.ConfChangeSingle" as const, type, nodeId: BigInt(nodeId) };
  });
  const transition = TRANSITIONS[command.value("transition") ?? "auto"];
  if (transition === undefined) throw new Error("transition must be auto, implicit or explicit");
  return { $typeName: "eraftpb.ConfChangeV2", transition, changes, context: new Uint8Array(0) };
}

/**
 * Seeded random numbers, so that a story plays the same way every time. Returns a generator of uniform integers in `[min, max)`, based
 * on mulberry32.
 */
export function randomIntOf(seed: number): (min: number, max: number) => number {
  let state = seed | 0;
  return (min, max) => {
    state = (state + 0x6d2b79f5) | 0;
    let mixed = Math.imul(state ^ (state >>> 15), 1 | state);
    mixed = (mixed + Math.imul(mixed ^ (mixed >>> 7), 61 | mixed)) ^ mixed;
    return min + Math.floor((((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32) * (max - min));
  };
}
