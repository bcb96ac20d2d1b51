// Tests sleeping groups from a user's view while messages are delayed, duplicated or lost, and processes crash and restart.

import { clone } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { MessageSchema } from "../../../../src/gen/eraftpb_pb.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { Callers } from "../../../support/node-callers.js";
import { ELECTION_MS, Group, type Station, TICK_MS } from "../../../support/node-harness.js";
import { TestLiveness } from "../../../support/node-liveness.js";
import { propertyRuns } from "../../../support/property.js";

const IDS: readonly NodeId[] = [1n, 2n, 3n];
/** Covers an election and the idle time before sleep, allowing for the sleep request to be sent twice. */
const SLEEPS_WITHIN_MS = 6 * ELECTION_MS;

type Fate = "arrives" | "is lost" | "is delayed" | "is duplicated";

class SleepStorm {
  readonly callers = new Callers();
  readonly #liveness: TestLiveness;
  /** The fates of the next messages, repeated in a cycle. */
  fates: readonly Fate[] = ["arrives"];
  #messages = 0;
  #down: Station | undefined;

  private constructor(
    readonly group: Group,
    liveness: TestLiveness,
  ) {
    this.#liveness = liveness;
    for (const { id } of group.stations) this.#disturb(id);
  }

  static async begin(): Promise<SleepStorm> {
    const liveness = new TestLiveness();
    return new SleepStorm(await Group.led(IDS, { liveness }), liveness);
  }

  /** Injects faults behind the network, which would report a known loss to the sender. */
  #disturb(id: NodeId): void {
    const { clock, network } = this.group;
    const inbox = network.inboxOf(id);
    const step = inbox.step.bind(inbox);
    const stepLater = (messages: Parameters<typeof step>[0]) => {
      const copies = messages.map((message) => clone(MessageSchema, message));
      clock.after(3.5 * TICK_MS, () => {
        if (inbox.isClosed !== true) step(copies);
      });
    };
    inbox.step = (messages) => {
      const fate = this.fates[this.#messages++ % this.fates.length];
      if (fate === "is delayed" || fate === "is duplicated") stepLater(messages);
      if (fate === "arrives" || fate === "is duplicated") step(messages);
    };
  }

  at(id: NodeId): Station | undefined {
    return this.group.stations.find((station) => station.id === id);
  }

  /** Only one process is down at a time, so the others form a majority. */
  async crashOrRestart(id: NodeId, isNoticed: boolean): Promise<void> {
    if (this.#down === undefined) {
      this.#down = this.group.crash(id);
      if (isNoticed) this.#liveness.lose(id);
      return;
    }
    const station = this.#down;
    this.#down = undefined;
    await this.group.restart(station);
    this.#disturb(station.id);
    // Nodes that missed the crash learn of it now.
    if (this.#liveness.isAlive(station.id)) this.#liveness.lose(station.id);
    this.#liveness.revive(station.id);
  }

  seemLost(id: NodeId): void {
    if (this.at(id) === undefined) return;
    this.#liveness.lose(id);
    this.#liveness.revive(id);
  }

  async calm(): Promise<void> {
    this.fates = ["arrives"];
    if (this.#down !== undefined) await this.crashOrRestart(this.#down.id, true);
    await this.group.clock.advance(SLEEPS_WITHIN_MS);
  }

  /** Asserts that all nodes sleep under one leader and send nothing. */
  async expectAsleep(): Promise<Station> {
    const { clock, stations } = this.group;
    const [first] = stations;
    const leader = this.group.leader();
    if (first === undefined || leader === undefined) throw new Error("the group has no leader");
    expect(stations.map(({ node }) => [node.isAsleep, node.leaderId, node.term])).toEqual(
      stations.map(() => [true, leader.id, leader.node.term]),
    );
    for (const { events } of stations) events.length = 0;
    await clock.advance(20 * ELECTION_MS);
    expect(stations.flatMap(({ events }) => events)).toEqual([]);
    return leader;
  }
}

const ids = fc.constantFrom(...IDS);
const fates = fc.array(fc.constantFrom<Fate[]>("arrives", "is lost", "is delayed", "is duplicated"), {
  minLength: 1,
  maxLength: 7,
});
type Step = (storm: SleepStorm) => Promise<void> | void;
const named = (name: string, step: Step): Step => Object.assign(step, { [fc.toStringMethod]: () => name });
const anyStep: fc.Arbitrary<Step> = fc.oneof(
  ids.map((id) =>
    named(`write on ${id}`, (storm) => {
      const station = storm.at(id);
      if (station !== undefined) storm.callers.propose(station, 5_000);
    }),
  ),
  ids.map((id) =>
    named(`read on ${id}`, (storm) => {
      const station = storm.at(id);
      if (station !== undefined) storm.callers.read(station, { deadlineMs: 5_000 });
    }),
  ),
  fates.map((next) =>
    named(`from now on a message ${next.join(", ")}`, (storm) => {
      storm.fates = next;
    }),
  ),
  fc
    .tuple(ids, fc.boolean())
    .map(([id, isNoticed]) =>
      named(`crash ${id}${isNoticed ? "" : " unnoticed"}, or restart`, (storm) =>
        storm.crashOrRestart(id, isNoticed),
      ),
    ),
  ids.map((id) => named(`${id} seems lost`, (storm) => storm.seemLost(id))),
);
const anyPause = fc.constantFrom(0, TICK_MS / 2, 2 * TICK_MS, ELECTION_MS, 2 * ELECTION_MS, SLEEPS_WITHIN_MS);

test("after any faults, a group serves calls, has one leader and sleeps when idle", async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.tuple(anyStep, anyPause), { minLength: 8, maxLength: 16 }),
      anyPause,
      async (steps, awakeMs) => {
        const storm = await SleepStorm.begin();
        const { group } = storm;
        for (const [step, pauseMs] of steps) {
          await step(storm);
          await group.clock.advance(pauseMs);
        }
        await storm.calm();
        const leader = await storm.expectAsleep();
        expect(await group.propose(leader.id, "woken")).toMatch(/^woken@/);
        await group.clock.advance(awakeMs);
        // Whether awake or asleep, the followers of a lost leader soon serve calls, and then sleep again.
        await storm.crashOrRestart(leader.id, true);
        await group.clock.advance(2 * ELECTION_MS);
        const next = await group.elect();
        expect(await group.propose(next.id, "led")).toMatch(/^led@/);
        await group.clock.advance(SLEEPS_WITHIN_MS);
        await storm.expectAsleep();
        await storm.calm();
        expect(storm.callers.complaints(group, await storm.expectAsleep())).toEqual([]);
        await group.stop();
      },
    ),
    propertyRuns(4),
  );
});
