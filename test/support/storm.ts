// Runs a cluster of RawNodes under seeded random faults: delayed, lost, duplicated and reordered messages, slow disks, crashes,
// membership changes, leadership transfers and snapshots. The invariants are in storm-group.ts.

import {
  ConfChangeTransition,
  ConfChangeType,
  type ConfChangeV2,
  type ConfigInput,
  type Message,
  MessageType,
} from "../../src/raft/core/index.js";
import { Random } from "../../src/testing/time/random.js";
import { type NodeFactory, StormGroup, type StormNode } from "./storm-group.js";
import { bytes } from "./test-node.js";

export interface StormOptions {
  readonly seed: number;
  readonly events: number;
  /** Creates an instrumented RawNode, which must not change the course of the run. */
  readonly createNode?: NodeFactory;
}

export class Storm {
  readonly #random: Random;
  readonly #group: StormGroup;
  #proposals = 0;
  #readCount = 0;
  readonly #seed: number;
  readonly #lossy: number;

  constructor({ seed, createNode }: StormOptions) {
    this.#seed = seed;
    this.#random = new Random(seed);
    this.#lossy = this.#random.float() * 0.2;
    const shared: Partial<ConfigInput> = {
      preVote: this.#random.chance(0.7),
      checkQuorum: this.#random.chance(0.7),
      batchAppend: this.#random.chance(0.5),
      skipBcastCommit: this.#random.chance(0.3),
      maxInflightMsgs: 1 + this.#random.int(0, 8),
      maxSizePerMsg: this.#random.chance(0.3) ? 0 : 256,
      maxInflightBytes: this.#random.chance(0.5) ? 512 : Number.POSITIVE_INFINITY,
      maxUncommittedSize: this.#random.chance(0.5) ? 512 : Number.POSITIVE_INFINITY,
      maxCommittedSizePerReady: this.#random.chance(0.5) ? 64 : Number.POSITIVE_INFINITY,
      stepDownOnRemoval: this.#random.chance(0.8),
    };
    this.#group = new StormGroup(
      (id) => ({
        ...shared,
        id,
        priority: this.#random.chance(0.2) ? BigInt(this.#random.int(0, 3)) : 0n,
        randomInt: (min, max) => this.#random.int(min, max),
      }),
      createNode,
    );
  }

  get seen(): StormGroup["seen"] {
    return this.#group.seen;
  }

  history(): string[] {
    return this.#group.history();
  }

  describe(): string {
    return this.#group.describe();
  }

  run(events: number): void {
    for (let event = 0; event < events; event += 1) {
      try {
        this.#event();
        this.#group.checkLeaders();
      } catch (error) {
        throw new Error(`seed ${this.#seed}, event ${event}: ${String(error)}`, { cause: error });
      }
    }
  }

  /** Ends all faults. The group must then elect a leader, commit and converge. */
  heal(): void {
    const group = this.#group;
    group.blocked.clear();
    for (let round = 0; round < 400; round += 1) {
      for (const node of group.nodes.values()) group.on(node, () => node.node.tick());
      for (let hop = 0; hop < 12; hop += 1) {
        for (const node of group.nodes.values()) this.#work(node);
        for (const message of group.wire.splice(0)) group.deliver(message);
      }
      group.checkLeaders();
      if (round > 100 && group.isInAgreement()) return;
      if (round % 40 === 39) this.#propose();
    }
    throw new Error(`seed ${this.#seed}: no agreement 400 ticks after healing: ${group.describe()}`);
  }

  #event(): void {
    const group = this.#group;
    const draw = this.#random.float();
    const node = this.#anyNode();
    if (draw < 0.3) group.on(node, () => node.node.tick());
    else if (draw < 0.72) this.#deliverOne();
    else if (draw < 0.82) this.#work(node);
    else if (draw < 0.9) this.#propose();
    else if (draw < 0.93) this.#read(node);
    else if (draw < 0.945) this.#changeMembership();
    else if (draw < 0.955) group.crash(node);
    else if (draw < 0.965) this.#partition();
    else if (draw < 0.975) group.compact(node);
    else if (draw < 0.985) group.on(node, () => node.node.transferLeader(this.#anyNode().id));
    else if (draw < 0.99) group.on(node, () => node.node.reportUnreachable(this.#anyNode().id));
    else if (draw < 0.993) group.on(node, () => node.node.requestSnapshot());
    else if (draw < 0.996) group.on(node, () => node.node.forgetLeader());
    else group.on(node, () => node.node.campaign());
    if (this.#random.chance(0.5)) this.#work(node);
  }

  #deliverOne(): void {
    const { wire } = this.#group;
    if (wire.length === 0) return;
    // Mostly in order, sometimes not.
    const position = this.#random.chance(0.8) ? 0 : this.#random.int(0, wire.length);
    const [message] = wire.splice(position, 1);
    if (message === undefined) return;
    if (this.#random.chance(this.#lossy)) {
      this.#lose(message);
      return;
    }
    if (this.#random.chance(0.05)) wire.push(message);
    this.#group.deliver(message);
  }

  #lose(message: Message): void {
    if (message.msgType === MessageType.MsgSnapshot) this.#group.reportSnapshot(message, "failure");
  }

  /** Does some of the pending work: a Ready, disk batches, and entries to apply. */
  #work(node: StormNode): void {
    const group = this.#group;
    if (node.node.hasReady()) group.takeReady(node);
    if (node.inProgress.length > 0 && this.#random.chance(0.7)) {
      group.persist(node, 1 + this.#random.int(0, node.inProgress.length));
    }
    while (node.toApply.length > 0 && this.#random.chance(0.8)) group.applyOne(node);
  }

  #propose(): void {
    const node = this.#anyNode();
    this.#proposals += 1;
    const data = bytes(`p${this.#proposals}${"x".repeat(this.#random.int(0, 60))}`);
    this.#group.on(node, () => node.node.propose(new Uint8Array(), data));
  }

  #read(node: StormNode): void {
    // Sometimes reuse a context, which must not confirm the wrong read.
    this.#readCount += 1;
    const name = this.#random.chance(0.2)
      ? `r${this.#random.int(0, this.#readCount)}`
      : `r${this.#readCount}`;
    this.#group.read(node, name);
  }

  #changeMembership(): void {
    const changes = Array.from({ length: 1 + this.#random.int(0, 3) }, () => ({
      $typeName: "eraftpb.ConfChangeSingle" as const,
      type: this.#random.pick([
        ConfChangeType.AddNode,
        ConfChangeType.AddLearnerNode,
        ConfChangeType.RemoveNode,
      ]),
      nodeId: BigInt(1 + this.#random.int(0, 5)),
    }));
    const leave = this.#random.chance(0.3);
    const change: ConfChangeV2 = {
      $typeName: "eraftpb.ConfChangeV2",
      transition: this.#random.pick([
        ConfChangeTransition.Auto,
        ConfChangeTransition.Implicit,
        ConfChangeTransition.Explicit,
      ]),
      changes: leave ? [] : changes,
      context: new Uint8Array(),
    };
    const leader = [...this.#group.nodes.values()].find(({ isLeader }) => isLeader);
    if (leader !== undefined) this.#group.proposeChange(leader, change);
  }

  #partition(): void {
    const { blocked } = this.#group;
    if (this.#random.chance(0.5)) {
      blocked.clear();
      return;
    }
    const [one, other] = [this.#anyNode().id, this.#anyNode().id];
    blocked.add(`${one}>${other}`);
    if (this.#random.chance(0.7)) blocked.add(`${other}>${one}`);
  }

  #anyNode(): StormNode {
    return this.#random.pick([...this.#group.nodes.values()]);
  }
}
