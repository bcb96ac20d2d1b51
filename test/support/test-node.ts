// The RawTestNode of `raft-node/testing` for the core's own tests: it checks the invariants after every input, and gives access
// to the internal state.

import {
  type ConfChange,
  type ConfChangeV2,
  type ConfigInput,
  MemoryStorage,
  type Message,
  MessageType,
  type NodeId,
  newConfState,
  newHardState,
  newMessage,
  newNormalEntry,
  newSnapshot,
  type RawNode,
  type StepOutcome,
  type TraceEvent,
} from "../../src/raft/core/index.js";
import { checkInvariants } from "../../src/raft/core/raft/invariants.js";
import type { RaftState } from "../../src/raft/core/raft/state.js";
import { step } from "../../src/raft/core/raft/step.js";
import type { Progress } from "../../src/raft/core/tracker/progress.js";
import { RawTestNode } from "../../src/testing/raw/raw-test-node.js";
import { CheckedNode } from "./checked-node.js";

/** The defaults of most raft-rs scenarios: no pre-vote, no check-quorum, 10 election ticks, 1 heartbeat tick and no size limits. */
export const PLAIN: Partial<ConfigInput> = {
  electionTick: 10,
  heartbeatTick: 1,
  preVote: false,
  checkQuorum: false,
  maxSizePerMsg: Number.POSITIVE_INFINITY,
  maxInflightMsgs: 256,
  maxInflightBytes: Number.POSITIVE_INFINITY,
  maxUncommittedSize: Number.POSITIVE_INFINITY,
  maxCommittedSizePerReady: Number.POSITIVE_INFINITY,
};

export interface TestNodeOptions {
  /** Voters of a group whose log starts at 1; ignored when `storage` is given. */
  readonly voters?: readonly NodeId[];
  readonly learners?: readonly NodeId[];
  /** The terms of the entries that the log already holds, from index 1 on. */
  readonly logTerms?: readonly bigint[];
  readonly term?: bigint;
  readonly vote?: NodeId;
  readonly commit?: bigint;
  readonly storage?: MemoryStorage;
  readonly config?: Partial<ConfigInput>;
  /** Applies committed entries at once. Defaults to true. If false, call `applyCommitted`. */
  readonly autoApply?: boolean;
}

export class TestNode extends RawTestNode {
  readonly trace: TraceEvent[];

  constructor(id: NodeId, options: TestNodeOptions = {}) {
    const storage = options.storage ?? storageOf(options);
    const trace: TraceEvent[] = [];
    const config: ConfigInput = {
      ...PLAIN,
      applied: storage.firstIndex() - 1n,
      randomInt: (min) => min,
      trace: (event) => trace.push(event),
      ...options.config,
      id,
    };
    super(new CheckedNode(config, storage), storage);
    this.trace = trace;
    this.autoApply = options.autoApply ?? true;
    checkInvariants(this.raft);
  }

  /** The internal state, for assertions. */
  get raft(): RaftState {
    return this.node.raft;
  }

  get leader(): NodeId {
    return this.node.status().softState.leaderId;
  }

  /** Steps a message without persisting its effects. Local messages are allowed. */
  step(message: Message): StepOutcome {
    const outcome = step(this.raft, message);
    checkInvariants(this.raft);
    return outcome;
  }

  /** Runs any input on the node and checks the invariants. */
  act<T>(input: (node: RawNode) => T): T {
    const result = input(this.node);
    checkInvariants(this.raft);
    return result;
  }

  proposeConfChange(change: ConfChange | ConfChangeV2): StepOutcome {
    return this.act((node) => node.proposeConfChange(new Uint8Array(), change));
  }

  /** Returns this node's progress for a member. @throws for a node that is not a member. */
  progress(id: NodeId | number): Progress {
    const progress = this.raft.tracker.get(BigInt(id));
    if (progress === undefined) throw new Error(`node ${this.id} tracks no node ${id}`);
    return progress;
  }

  /** Ticks until the election timeout fires. */
  timeOut(): void {
    this.raft.electionElapsed = this.raft.randomizedElectionTimeout - 1;
    this.tick();
  }

  /** Returns the uncompacted entries of the log as `index/term`. */
  logSummary(): string[] {
    const { log } = this.raft;
    const summary: string[] = [];
    for (let index = log.firstIndex(); index <= log.lastIndex(); index += 1n) {
      summary.push(`${index}/${log.term(index)}`);
    }
    return summary;
  }

  /** Returns the node after a crash, with only its persisted state. */
  restart(config: Partial<ConfigInput> = {}): TestNode {
    return new TestNode(this.id, { storage: this.storage, config });
  }

  /** Makes the node leader of the next term with forged votes, and discards its earlier messages. */
  forceLeader(): this {
    this.forceCandidate();
    const { raft } = this;
    for (const id of raft.tracker.conf.voters.ids()) {
      if (this.role !== "candidate") break;
      if (id === raft.id) continue;
      step(raft, newMessage(MessageType.MsgRequestVoteResponse, raft.id, { from: id, term: raft.term }));
    }
    checkInvariants(raft);
    if (this.role !== "leader") throw new Error(`node ${this.id} is ${this.role} instead of leader`);
    return this;
  }

  /** Makes the node a candidate of the next term, and discards its messages. */
  forceCandidate(): this {
    const { raft } = this;
    const { preVote } = raft.settings;
    raft.settings.preVote = false;
    this.act((node) => node.campaign());
    raft.settings.preVote = preVote;
    this.takeMessages();
    return this;
  }
}

/** Returns a storage with the given history, whose log starts at index 1 instead of a bootstrap snapshot. */
function storageOf(options: TestNodeOptions): MemoryStorage {
  const storage = new MemoryStorage();
  const confState = newConfState({
    voters: [...(options.voters ?? [])],
    learners: [...(options.learners ?? [])],
  });
  storage.setConfState(confState);
  const terms = options.logTerms ?? [];
  storage.append(terms.map((term, position) => newNormalEntry(term, BigInt(position + 1))));
  const lastTerm = terms.at(-1) ?? 0n;
  storage.setHardState(newHardState(options.term ?? lastTerm, options.vote ?? 0n, options.commit ?? 0n));
  return storage;
}

/** Returns an empty snapshot with these members. */
export function snapshotOf(
  index: bigint,
  term: bigint,
  voters: readonly NodeId[],
  learners: readonly NodeId[] = [],
) {
  return newSnapshot(index, term, newConfState({ voters: [...voters], learners: [...learners] }));
}

export function bytes(value: string): Uint8Array {
  return new TextEncoder().encode(value);
}

export function text(value: Uint8Array): string {
  return new TextDecoder().decode(value);
}
