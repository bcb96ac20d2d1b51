// One interface to drive a node of this project or of raft-rs. Each call processes all resulting work and returns the output.

import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { toBinary } from "@bufbuild/protobuf";
import {
  type ConfChangeV2,
  ConfChangeV2Schema,
  decodeConfChange,
  decodeMessage,
  type Entry,
  EntryType,
  MemoryStorage,
  type Message,
  RawNode,
  type ReadState,
  type StateRole,
} from "../../../src/raft/core/index.js";

export type Command =
  | { readonly kind: "tick" | "compact" }
  /** Restarts the node with only its stored state. */
  | { readonly kind: "restart"; readonly electionTicks: number }
  | { readonly kind: "step"; readonly message: Uint8Array }
  | { readonly kind: "propose"; readonly data: Uint8Array }
  | { readonly kind: "change"; readonly change: ConfChangeV2 }
  | { readonly kind: "read"; readonly context: Uint8Array }
  | { readonly kind: "transfer"; readonly to: bigint }
  | { readonly kind: "unreachable"; readonly peer: bigint }
  | { readonly kind: "snapshot"; readonly peer: bigint; readonly delivered: boolean };

export interface Output {
  readonly term: bigint;
  readonly role: StateRole;
  /** The incoming voters, outgoing voters and learners that this node knows. */
  readonly members: readonly bigint[];
  readonly messages: readonly Message[];
  readonly applied: readonly AppliedEntry[];
  readonly reads: readonly ReadState[];
}

export interface AppliedEntry {
  readonly index: bigint;
  readonly term: bigint;
  /** In hexadecimal. */
  readonly data: string;
}

export interface Member {
  readonly id: bigint;
  readonly implementation: "raft-node" | "raft-rs";
  do(command: Command): Promise<Output>;
}

export interface MemberOptions {
  readonly id: bigint;
  /** Empty for a node that waits to be added. */
  readonly voters: readonly bigint[];
  readonly electionTicks: number;
}

const NO_CONTEXT = new Uint8Array();

export class OwnMember implements Member {
  readonly implementation = "raft-node";
  readonly id: bigint;
  readonly #storage: MemoryStorage;
  #applied: bigint;
  #node: RawNode;

  constructor({ id, voters, electionTicks }: MemberOptions) {
    this.id = id;
    const isBootstrapped = voters.length > 0;
    this.#storage = isBootstrapped
      ? MemoryStorage.withConfState({ voters: [...voters] })
      : new MemoryStorage();
    this.#applied = isBootstrapped ? 1n : 0n;
    this.#node = this.#start(electionTicks);
  }

  async do(command: Command): Promise<Output> {
    this.#execute(command);
    const output = { messages: [] as Message[], applied: [] as AppliedEntry[], reads: [] as ReadState[] };
    const apply = (entries: readonly Entry[]) =>
      output.applied.push(...entries.map((each) => this.#apply(each)));
    while (this.#node.hasReady()) {
      const ready = this.#node.ready();
      output.messages.push(...ready.messages);
      if (ready.snapshot !== undefined) {
        this.#storage.applySnapshot(ready.snapshot);
        this.#applied = ready.snapshot.metadata?.index ?? 0n;
      }
      this.#storage.append(ready.entries);
      if (ready.hardState !== undefined) this.#storage.setHardState(ready.hardState);
      output.messages.push(...ready.persistedMessages);
      output.reads.push(...ready.readStates);
      apply(ready.committedEntries);
      const light = this.#node.advance(ready);
      output.messages.push(...light.messages);
      apply(light.committedEntries);
      if (light.commitIndex !== undefined) this.#storage.commitTo(light.commitIndex);
      this.#node.advanceApply();
    }
    const { hardState, softState } = this.#node.status();
    return {
      ...output,
      term: hardState.term,
      role: softState.raftState,
      members: [...this.#node.raft.tracker.ids()],
    };
  }

  #start(electionTicks: number): RawNode {
    const sizes = { maxSizePerMsg: 1024, maxInflightMsgs: 16 };
    const ticks = {
      electionTick: 10,
      heartbeatTick: 2,
      minElectionTick: electionTicks,
      maxElectionTick: electionTicks + 1,
    };
    const randomInt = (min: number) => min;
    return new RawNode({ id: this.id, applied: this.#applied, randomInt, ...sizes, ...ticks }, this.#storage);
  }

  #execute(command: Command): void {
    const node = this.#node;
    switch (command.kind) {
      case "tick":
        return void node.tick();
      case "compact":
        this.#storage.compact(this.#applied);
        return;
      case "restart":
        this.#node = this.#start(command.electionTicks);
        return;
      case "step":
        return void node.step(decodeMessage(command.message));
      case "propose":
        return void node.propose(NO_CONTEXT, command.data);
      case "change":
        return void node.proposeConfChange(NO_CONTEXT, command.change);
      case "read":
        return void node.readIndex(command.context);
      case "transfer":
        return void node.transferLeader(command.to);
      case "unreachable":
        node.reportUnreachable(command.peer);
        return;
      case "snapshot":
        node.reportSnapshot(command.peer, command.delivered ? "finish" : "failure");
        return;
    }
  }

  #apply({ index, term, entryType, data }: Entry): AppliedEntry {
    if (entryType !== EntryType.EntryNormal) {
      this.#storage.setConfState(this.#node.applyConfChange(decodeConfChange(entryType, data)));
    }
    this.#applied = index;
    return { index, term, data: hex(data) };
  }
}

/** Runs this folder's Rust program, which hosts any number of raft-rs nodes. */
export class RaftRsProcess {
  readonly #child: ChildProcessWithoutNullStreams;
  #waiting: { resolve: (line: string) => void; reject: (error: Error) => void }[] = [];
  #words = "";

  constructor(program: string) {
    this.#child = spawn(program);
    createInterface({ input: this.#child.stdout }).on("line", (line) => this.#waiting.shift()?.resolve(line));
    this.#child.stderr.on("data", (words) => {
      this.#words += words;
    });
    this.#child.once("close", () => {
      for (const { reject } of this.#waiting) reject(new Error(`the raft-rs process exited: ${this.#words}`));
    });
  }

  async member({ id, voters, electionTicks }: MemberOptions): Promise<Member> {
    await this.request(`create ${id} ${voters.join(",")} ${electionTicks}`);
    return {
      id,
      implementation: "raft-rs",
      do: async (command) => readOutput(await this.request(lineOf(id, command))),
    };
  }

  request(line: string): Promise<string> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ resolve, reject });
      this.#child.stdin.write(`${line}\n`);
    });
  }

  close(): void {
    this.#child.stdin.end();
  }
}

function lineOf(id: bigint, command: Command): string {
  const to = `${command.kind} ${id}`;
  switch (command.kind) {
    case "tick":
    case "compact":
      return to;
    case "restart":
      return `${to} ${command.electionTicks}`;
    case "step":
      return `${to} ${hex(command.message)}`;
    case "propose":
      return `${to} ${hex(command.data)}`;
    case "change":
      return `${to} ${hex(toBinary(ConfChangeV2Schema, command.change))}`;
    case "read":
      return `${to} ${hex(command.context)}`;
    case "transfer":
      return `${to} ${command.to}`;
    case "unreachable":
      return `${to} ${command.peer}`;
    case "snapshot":
      return `${to} ${command.peer} ${command.delivered ? "delivered" : "lost"}`;
  }
}

function readOutput(line: string): Output {
  const [state = "", messages = "", applied = "", reads = ""] = line.split("|");
  const [term = "", role = "", members = ""] = state.split(" ");
  return {
    term: BigInt(term),
    role: roleOf(role),
    members: listed(members).map(BigInt),
    messages: listed(messages).map((message) => decodeMessage(Buffer.from(message, "hex"))),
    applied: listed(applied).map((entry) => {
      const [index = "", entryTerm = "", data = ""] = entry.split(":");
      return { index: BigInt(index), term: BigInt(entryTerm), data };
    }),
    reads: listed(reads).map((read) => {
      const [index = "", context = ""] = read.split(":");
      return { index: BigInt(index), requestCtx: Buffer.from(context, "hex") };
    }),
  };
}

function roleOf(name: string): StateRole {
  const roles: readonly StateRole[] = ["leader", "follower", "candidate", "preCandidate"];
  const role = roles.find((each) => each === name);
  if (role === undefined) throw new Error(`raft-rs reported an unknown role: ${name}`);
  return role;
}

function listed(words: string): string[] {
  return words === "" ? [] : words.split(",");
}

export function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}
