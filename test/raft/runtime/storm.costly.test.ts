// Runs groups of real nodes under seeded random crashes, partitions, lost messages, blocked disks, snapshots, transfers and
// learner changes. Afterwards it checks the guarantees in node-callers.ts.

import { describe, expect, test } from "vitest";
import type { NodeId } from "../../../src/raft/core/types.js";
import { Random } from "../../../src/testing/time/random.js";
import { Callers } from "../../support/node-callers.js";
import { addressOf, ELECTION_MS, Group, type Station, TICK_MS } from "../../support/node-harness.js";
import type { NotebookMachine } from "../../support/node-machine.js";

const SEEDS = Array.from({ length: 24 }, (_, n) => 1_000 + n);
const STEPS = 120;
const VOTERS: readonly NodeId[] = [1n, 2n, 3n];
const LEARNER = 4n;

class Storm {
  readonly callers = new Callers();
  readonly #down = new Map<NodeId, Station>();
  /** Functions that release the blocked state machines. */
  readonly #gates = new Map<NotebookMachine, () => void>();

  constructor(
    private readonly group: Group,
    private readonly random: Random,
  ) {}

  async step(): Promise<void> {
    const draw = this.random.float();
    if (draw < 0.45) this.callers.propose(this.#anyLeaderOr(this.#up()), 200 + this.random.float() * 5_000);
    else if (draw < 0.55) this.callers.read(this.#up(), { deadlineMs: 200 + this.random.float() * 5_000 });
    else if (draw < 0.59) this.group.network.isolate(this.random.pick(VOTERS));
    else if (draw < 0.7) this.group.network.heal();
    else if (draw < 0.74) this.group.network.filter = () => this.random.float() > 0.2;
    else if (draw < 0.8) await this.#crashOrRestart(this.random.pick(VOTERS));
    else if (draw < 0.85) this.#holdDisk();
    else if (draw < 0.88) this.#makeLazy();
    else if (draw < 0.9) this.#holdMachine();
    else if (draw < 0.94) this.#transfer();
    else await this.#changeLearner();
    if (this.random.chance(0.5)) await this.group.clock.settle();
    if (this.random.chance(0.4)) await this.group.clock.advance(TICK_MS * Math.ceil(this.random.float() * 8));
    if (this.random.chance(0.03)) await this.group.clock.stall(TICK_MS * 40);
  }

  /** Ends all faults, and lets the group settle. */
  async calm(): Promise<Station> {
    const { group } = this;
    group.network.heal();
    for (const id of [...this.#down.keys()]) await this.#crashOrRestart(id);
    for (const [machine, open] of this.#gates) {
      machine.gate = undefined;
      open();
    }
    for (const { log, machine } of group.stations) {
      log.held = false;
      log.release();
      machine.lazy = false;
    }
    await group.clock.advance(8 * ELECTION_MS);
    const leader = await group.elect();
    await group.propose(leader.id, "last");
    await group.clock.advance(4 * ELECTION_MS);
    return leader;
  }

  async #crashOrRestart(id: NodeId): Promise<void> {
    const down = this.#down.get(id);
    if (down !== undefined) {
      this.#down.delete(id);
      await this.group.restart(down);
    } else if (this.#down.size === 0) {
      this.#down.set(id, this.group.crash(id));
    }
  }

  #holdDisk(): void {
    const { log } = this.#up();
    if (log.held) {
      log.held = false;
      log.release();
    } else {
      log.held = true;
      log.release(this.random.chance(0.5) ? 1 : 0);
    }
  }

  #holdMachine(): void {
    const { machine } = this.#up();
    const open = this.#gates.get(machine);
    this.#gates.delete(machine);
    machine.gate = undefined;
    if (open !== undefined) open();
    else machine.gate = new Promise((resolve) => this.#gates.set(machine, resolve));
  }

  #makeLazy(): void {
    const { machine } = this.#up();
    machine.lazy = !machine.lazy;
    if (!machine.lazy) machine.sync();
  }

  #transfer(): void {
    const { node } = this.#anyLeaderOr(this.#up());
    this.callers.ask(node.transferLeadership(this.random.pick(VOTERS), { deadlineMs: 1_000 }));
  }

  async #changeLearner(): Promise<void> {
    const { node } = this.#anyLeaderOr(this.#up());
    if (!this.group.stations.some(({ id }) => id === LEARNER) && !this.#down.has(LEARNER)) {
      await this.group.add(LEARNER);
    }
    const joined = node.membership.learners.includes(LEARNER);
    this.callers.ask(joined ? node.removeNode(LEARNER) : node.addLearner(LEARNER, addressOf(LEARNER)));
  }

  #anyLeaderOr(other: Station): Station {
    const leaders = this.group.stations.filter(({ node }) => node.isLeader);
    return leaders.length > 0 && this.random.chance(0.9) ? this.random.pick(leaders) : other;
  }

  #up(): Station {
    return this.random.pick(this.group.stations);
  }
}

describe("random faults", () => {
  const totals = new Map<string, number>();

  test.each(SEEDS)("seed %i violates no safety property", async (seed) => {
    const random = new Random(seed);
    const group = await Group.led(VOTERS, { compaction: { afterEntries: 8, keepEntries: 3 } });
    const storm = new Storm(group, random);
    for (let step = 0; step < STEPS; step += 1) await storm.step();
    const leader = await storm.calm();
    const { outcomes } = storm.callers;
    const because = `seed ${seed}, outcomes ${JSON.stringify([...outcomes])}`;
    expect(storm.callers.complaints(group, leader), because).toEqual([]);
    expect(leader.machine.commands, because).toContain("last");
    for (const [outcome, times] of outcomes) totals.set(outcome, (totals.get(outcome) ?? 0) + times);
    await group.stop();
  });

  test("the seeds together cover the expected call outcomes", () => {
    const expected = [
      "applied",
      "read",
      "changed",
      "notLeader",
      "proposalDropped",
      "outcomeUnknown",
      "deadlineExceeded",
    ];
    expect(expected.filter((outcome) => (totals.get(outcome) ?? 0) < 10)).toEqual([]);
    expect(totals.get("applied")).toBeGreaterThan(10 * SEEDS.length);
  });
});
