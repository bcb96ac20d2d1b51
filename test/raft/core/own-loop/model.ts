// Five loops on a network that loses, repeats and reorders messages. A seed decides every step. The nodes must agree on the leader
// of each term, and on the state and the membership at each index.

import assert from "node:assert/strict";
import {
  type Message,
  MessageType,
  type NodeId,
  newConfState,
  newSnapshot,
} from "../../../../src/raft/core/index.js";
import { Random } from "../../../../src/testing/time/random.js";
import { change } from "../../../support/conf-changes.js";
import { bytes } from "../../../support/test-node.js";
import type { Disk } from "./disks.js";
import { Loop, type Surroundings } from "./loop.js";

export const IDS = [1n, 2n, 3n, 4n, 5n];
const FIRST_VOTERS = IDS.slice(0, 3);
/** The first voters stay, so that a majority knows that it is one. The last change is invalid. */
const CHANGES = ["v4", "v5", "l4", "l5", "r4", "r5", "v4 v5", "l4 r5", "r1 r2 r3 r4 r5"];
const STEPS = ["take", "store", "reportStored", "persist", "apply", "reportApplied"] as const;
const MAX_HEALING_TICKS = 300;

/** Returns the seeds of a search. OWN_LOOP_FIRST and OWN_LOOP_SEEDS select others. */
export function seeds(count: number): number[] {
  const first = Number(process.env["OWN_LOOP_FIRST"] ?? 1);
  return Array.from({ length: Number(process.env["OWN_LOOP_SEEDS"] ?? count) }, (_, nth) => first + nth);
}

export class Model implements Surroundings {
  readonly random: Random;
  readonly loops: readonly Loop[];
  readonly wire: Message[] = [];
  /** The rare events that have happened, so that a search that misses them does not pass. */
  readonly seen = new Set<string>();
  readonly #facts = new Map<string, string>();
  #commands = 0;
  #isolated: NodeId | undefined;
  /** The node whose state machine hangs. */
  #stalled: Loop | undefined;

  constructor(
    readonly seed: number,
    disks: readonly Disk[],
  ) {
    const random = new Random(seed);
    this.random = random;
    const config = {
      randomInt: (min: number, max: number) => random.int(min, max),
      preVote: random.chance(0.7),
      batchAppend: random.chance(0.5),
      maxSizePerMsg: random.pick([20, 1_000]),
      maxCommittedSizePerReady: random.pick([30, 1_000]),
    };
    this.loops = disks.map((disk, at) => new Loop({ ...config, id: BigInt(at + 1) }, disk, this));
    for (const loop of this.loops.slice(0, FIRST_VOTERS.length)) {
      loop.raft.restore(newSnapshot(1n, 1n, newConfState({ voters: FIRST_VOTERS })));
      loop.turn();
    }
    this.heal();
  }

  send(messages: readonly Message[]): void {
    this.wire.push(...messages);
  }

  agree(fact: string, value: string): void {
    const known = this.#facts.get(fact) ?? value;
    if (known !== value) assert.fail(`seed ${this.seed}: ${fact} is both "${known}" and "${value}"`);
    this.#facts.set(fact, value);
  }

  count(event: string): void {
    this.seen.add(event);
  }

  run(events: number): void {
    const { random, wire } = this;
    for (let event = 0; event < events; event += 1) {
      const loop = random.pick(this.loops);
      const kind = random.int(0, 100);
      if (kind < 40) {
        const step = random.pick(STEPS);
        if (step !== "apply" || loop !== this.#stalled) loop[step]();
      } else if (kind < 55) loop.turn(loop !== this.#stalled);
      else if (kind < 85) {
        for (const message of wire.splice(random.skewed(0, wire.length), 3)) {
          if (random.chance(0.03)) wire.push(message);
          this.#deliver(message, random.chance(0.03));
        }
      } else if (kind < 90) loop.raft.tick();
      else if (kind < 93) this.propose(loop);
      else if (kind < 95) loop.raft.proposeConfChange(bytes(""), change(random.pick(CHANGES)));
      else if (kind < 99) loop.compact();
      else this.#disturb(loop);
      if (isLeader(loop)) this.agree(`the leader of term ${loop.raft.raft.term}`, `${loop.raft.id}`);
    }
  }

  propose({ raft }: Loop): string {
    this.#commands += 1;
    const command = `<${this.#commands}>`;
    const outcome = raft.propose(bytes(""), bytes(command));
    const position = outcome.accepted ? outcome.appended : undefined;
    if (position !== undefined) this.agree(`entry ${position.index} of term ${position.term}`, command);
    return command;
  }

  /** Ends all faults, and requires that every member applies a new command. */
  heal(): void {
    this.#isolated = undefined;
    for (let tick = 0; tick < MAX_HEALING_TICKS; tick += 1) {
      const leader = this.loops.find(isLeader);
      const command = leader && this.propose(leader);
      for (const { raft } of this.loops) raft.tick();
      this.#settle();
      const members = leader?.raft.status().progress?.map(({ id }) => this.loopOf(id));
      if (command !== undefined && members?.every(({ state }) => state.includes(command))) return;
    }
    assert.fail(`seed ${this.seed}: the nodes stay at ${this.loops.map(({ applied }) => applied)}`);
  }

  loopOf(id: NodeId): Loop {
    return this.loops[Number(id) - 1] ?? assert.fail(`there is no node ${id}`);
  }

  #settle(): void {
    for (let round = 0; round < 20; round += 1) {
      for (const loop of this.loops) loop.turn();
      if (this.wire.length === 0) return;
      for (const message of this.wire.splice(0)) this.#deliver(message, false);
    }
  }

  #disturb(loop: Loop): void {
    this.random.pick<() => unknown>([
      () => loop.crash(),
      () => loop.raft.requestSnapshot(),
      () => loop.raft.transferLeader(this.random.pick(IDS)),
      () => {
        this.#isolated = this.#isolated === undefined ? loop.raft.id : undefined;
      },
      () => {
        this.#stalled = loop;
      },
    ])();
  }

  #deliver(message: Message, isDropped: boolean): void {
    const { msgType, from, to } = message;
    const isLost = isDropped || from === this.#isolated || to === this.#isolated;
    if (msgType === MessageType.MsgSnapshot)
      this.loopOf(from).raft.reportSnapshot(to, isLost ? "failure" : "finish");
    if (isLost) return;
    const outcome = this.loopOf(to).raft.step(message);
    if (!outcome.accepted && outcome.reason === "invalidMessage")
      assert.fail(`seed ${this.seed}: ${outcome.detail}`);
  }
}

export function isLeader({ raft }: Loop): boolean {
  return raft.raft.role.kind === "leader";
}
