// Lease expiry on a manual clock: a lease never ends before the time that was promised, and ends although leaders change.

import { create, toBinary } from "@bufbuild/protobuf";
import fc from "fast-check";
import { describe, expect, test, vi } from "vitest";
import { KvLeaseSchema } from "../../../../src/gen/records_pb.js";
import { RaftNodeError } from "../../../../src/node/errors.js";
import type { CallOptions } from "../../../../src/node/requests/calls.js";
import {
  encodeAllowFormat,
  encodeGrantLease,
  encodeRevokeLease,
  encodeSet,
  LINKED_SESSIONS,
  NEWEST_COMMAND_FORMAT,
} from "../../../../src/placement/kv/commands/kv-command.js";
import { Lessor, type LessorNode } from "../../../../src/placement/kv/leases/kv-lessor.js";
import { LeaseKeys } from "../../../../src/placement/kv/leases/lease-keys.js";
import { ServiceError } from "../../../../src/services/connect-errors.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { propertyRuns } from "../../../support/property.js";
import { memoryStore } from "../support.js";

const TTL_MS = 5_000;
/** How much longer than its time a lease may last. */
const SLACK_MS = 700;

/** The store as every node has it, and who may change it: the leader of the newest term. */
class World {
  readonly clock = new ManualClock();
  readonly store = memoryStore();
  readonly leases = this.store.state.leases;
  readonly seats = [new Seat(this, 1n), new Seat(this, 2n)] as const;
  /** Not committed yet. */
  readonly proposed: (() => void)[] = [];
  term = 0n;

  constructor(format = NEWEST_COMMAND_FORMAT, ttlMs = TTL_MS) {
    this.elect(0);
    this.apply(encodeAllowFormat(format), this.term);
    this.apply(encodeGrantLease(1n, ttlMs), this.term);
    this.apply(encodeSet("k", new Uint8Array(), { leaseId: 1n }), this.term);
  }

  get first(): Seat {
    return this.seats[0];
  }

  get second(): Seat {
    return this.seats[1];
  }

  get isThere(): boolean {
    return this.leases.get(1n)?.keys.has("k") === true;
  }

  /**
   * Others may not know it yet: they still believe to lead.
   * @param inherits what the leader before had proposed is in the new one's log too, and committed with it
   */
  elect(at: 0 | 1, inherits = false): void {
    for (const commit of this.proposed.splice(0)) if (inherits) commit();
    this.term += 1n;
    this.seats[at].term = this.term;
    this.seats[at].isLeader = true;
  }

  apply(data: Uint8Array, term: bigint): void {
    this.store.apply(data, term);
  }
}

class Seat implements LessorNode {
  isLeader = false;
  term = 0n;
  leaderId = undefined;
  leaderAddress = undefined;
  lessor: Lessor;
  /** Notifies the lessor of a leadership transfer. */
  announceTransfer = (): void => {};
  /** How long a majority takes to answer. */
  roundMs = 0;
  refusesProposals = false;
  /** What it proposes may be committed later. */
  losesAnswers = false;

  constructor(
    private readonly world: World,
    readonly id: bigint,
  ) {
    this.lessor = this.#newLessor();
  }

  restart(): void {
    this.lessor.stop();
    this.isLeader = false;
    this.lessor = this.#newLessor();
  }

  on(_: "transfer", listener: () => void): () => void {
    this.announceTransfer = listener;
    return () => {};
  }

  #newLessor(): Lessor {
    const { leases, clock, store } = this.world;
    const commandFormats = {
      get allowed(): number {
        return store.state.commandFormat;
      },
    };
    return new Lessor({ node: this, machine: { leases, commandFormats }, clock });
  }

  async readIndex(): Promise<bigint> {
    await this.#travel();
    const isConfirmed = this.term === this.world.term;
    // Who is elected while the answer is on its way is not known here.
    await this.#travel();
    if (!isConfirmed) this.isLeader = false;
    return 0n;
  }

  async propose(data: Uint8Array): Promise<void> {
    if (this.refusesProposals) throw new RaftNodeError("proposalDropped", "not now");
    const { term } = this;
    if (term !== this.world.term) throw new RaftNodeError("outcomeUnknown", "deposed");
    const { proposed } = this.world;
    const commit = () => this.world.apply(data, term);
    proposed.push(commit);
    if (this.losesAnswers) throw new RaftNodeError("outcomeUnknown", "nobody knows");
    // There, to the disk, and back.
    for (let way = 0; way < 3; way += 1) await this.#travel();
    const at = proposed.indexOf(commit);
    // The log keeps the order of proposals.
    for (const earlier of proposed.splice(0, at + 1)) earlier();
    if (term !== this.world.term) throw new RaftNodeError("outcomeUnknown", "deposed");
  }

  async #travel(): Promise<void> {
    if (this.roundMs === 0) return;
    await new Promise<void>((resolve) => this.world.clock.after(this.roundMs / 2, resolve));
  }
}

async function outcomeOf(keeping: Promise<number>): Promise<number | string> {
  return keeping.catch((error: unknown) => {
    if (error instanceof ServiceError) return error.reason;
    if (error instanceof RaftNodeError) return error.code;
    throw error;
  });
}

test("a leader that was replaced, and does not know it yet, tells nothing of leases", async () => {
  for (const ask of [(lessor: Lessor) => lessor.list(), (lessor: Lessor) => lessor.find(1n)]) {
    const world = new World();
    await expect(ask(world.first.lessor)).resolves.toBeTruthy();
    world.elect(1);
    await expect(ask(world.first.lessor), `${ask}`).rejects.toBeInstanceOf(RaftNodeError);
  }
});

test("an expiry is proposed once, and also while the disk is nearly full", async () => {
  const world = new World(LINKED_SESSIONS);
  const propose = vi.spyOn(world.first, "propose");
  await world.clock.advance(TTL_MS);
  world.first.roundMs = 1_000;
  await world.clock.advance(2 * SLACK_MS);
  expect(propose.mock.calls).toEqual([
    [encodeRevokeLease(1n, undefined, world.term), { essential: true, deadlineMs: Number.POSITIVE_INFINITY }],
  ]);
});

test("an end that has failed for an unknown reason may still come: its lease is not said to live", async () => {
  const world = new World();
  vi.spyOn(world.first, "propose").mockRejectedValue(new Error("something else"));
  await world.clock.advance(TTL_MS + SLACK_MS);
  expect(await outcomeOf(world.first.lessor.keep(1n))).toBe("leaseNotFound");
});

test.each<[string, (lessor: Lessor, call: CallOptions) => Promise<unknown>, unknown]>([
  ["renewed", (lessor, call) => lessor.keep(2n, call), TTL_MS],
  ["looked for", (lessor, call) => lessor.find(2n, call), { lease: { id: 2n }, remainingMs: TTL_MS }],
  ["listed", (lessor, call) => lessor.list(call), [{ lease: { id: 1n } }, { lease: { id: 2n } }]],
])("a lease that a new leader has yet to apply is there when it is %s", async (_, ask, expected) => {
  const world = new World();
  const readIndex = vi.spyOn(world.first, "readIndex").mockImplementation(async () => {
    await world.clock.settle();
    world.apply(encodeGrantLease(2n, TTL_MS), world.term);
    return 0n;
  });
  const call = { deadlineMs: 7 };
  expect({ answer: await ask(world.first.lessor, call) }).toMatchObject({ answer: expected });
  expect(readIndex.mock.calls).toEqual([[call]]);
});

test("leases that are over together leave room for other commands, and all of them end", async () => {
  const world = new World();
  for (let id = 2n; id <= 1_000n; id += 1n) world.apply(encodeGrantLease(id, TTL_MS), world.term);
  world.first.roundMs = 10;
  let most = 0;
  for (let ms = 0; ms < TTL_MS + 2_000; ms += 50) {
    await world.clock.advance(50);
    most = Math.max(most, world.proposed.length);
  }
  expect(most).toBeLessThanOrEqual(200);
  expect(world.leases.count).toBe(0);
});

test("ends that were refused are proposed again, however many there were", async () => {
  const world = new World();
  for (let id = 2n; id <= 300n; id += 1n) world.apply(encodeGrantLease(id, TTL_MS), world.term);
  world.first.refusesProposals = true;
  await world.clock.advance(TTL_MS + SLACK_MS);
  expect(world.leases.count).toBe(300);
  world.first.refusesProposals = false;
  await world.clock.advance(SLACK_MS);
  expect(world.leases.count).toBe(0);
});

describe("a lease", () => {
  test("that nobody renews ends after its time, and not before", async () => {
    const world = new World();
    await world.clock.advance(TTL_MS);
    expect(world.isThere).toBe(true);
    await world.clock.advance(SLACK_MS);
    expect([world.isThere, world.leases.count]).toEqual([false, 0]);
    expect(await outcomeOf(world.first.lessor.keep(1n))).toBe("leaseNotFound");
  });

  test("that is renewed in time lives for its whole time again, and says how long it has left", async () => {
    const world = new World();
    for (let round = 0; round < 5; round += 1) {
      await world.clock.advance(TTL_MS - 1);
      expect(await world.first.lessor.keep(1n)).toBe(TTL_MS);
    }
    await world.clock.advance(1_000);
    expect(await world.first.lessor.list()).toMatchObject([
      { lease: { id: 1n }, remainingMs: TTL_MS - 1_000 },
    ]);
  });

  test("has nothing left, and no less, when its time is over and its end is still to come", async () => {
    const world = new World();
    await world.clock.advance(TTL_MS + 400);
    expect(await world.first.lessor.list()).toMatchObject([{ lease: { id: 1n }, remainingMs: 0 }]);
  });

  test("is not lost when the leader stood still and reads the renewals only afterwards", async () => {
    const world = new World();
    await world.clock.advance(TTL_MS - 100);
    await world.clock.stall(60_000);
    expect(await outcomeOf(world.first.lessor.keep(1n))).toBe(TTL_MS);
    await world.clock.advance(TTL_MS);
    expect(world.isThere).toBe(true);
  });

  test("is not lost while its renewal waits for a majority", async () => {
    const world = new World();
    await world.clock.advance(TTL_MS - 100);
    world.first.roundMs = 1_500;
    const keeping = outcomeOf(world.first.lessor.keep(1n));
    await world.clock.advance(4_000);
    expect([await keeping, world.isThere]).toEqual([TTL_MS, true]);
  });

  test("gets its whole TTL from each new leader while a member cannot apply checkpoints", async () => {
    const world = new World(LINKED_SESSIONS);
    await world.clock.advance(TTL_MS - 100);
    world.elect(1);
    await world.clock.advance(TTL_MS - 100);
    expect(world.isThere).toBe(true);
    world.elect(0);
    await world.clock.advance(TTL_MS - 100);
    expect(world.isThere).toBe(true);
    await world.clock.advance(SLACK_MS + 100);
    expect(world.isThere).toBe(false);
  });

  test("is not said to live by a leader that was deposed, nor by one that leads in a later term again", async () => {
    const world = new World();
    world.first.roundMs = 100;
    world.elect(1);
    const deposed = outcomeOf(world.first.lessor.keep(1n));
    await world.clock.advance(100);
    expect(await deposed).toBe("notLeader");
    world.elect(0);
    const interrupted = outcomeOf(world.first.lessor.keep(1n));
    world.elect(1);
    world.elect(0);
    await world.clock.advance(100);
    expect(await interrupted).toBe("readDropped");
  });

  test.each([
    ["was revoked", TTL_MS - 100],
    ["has expired", TTL_MS + SLACK_MS],
  ])(
    "that is granted again after it %s is another one: it has its whole time, and is renewed",
    async (_, afterMs) => {
      const world = new World();
      await world.clock.advance(afterMs);
      const again = [
        encodeRevokeLease(1n),
        encodeGrantLease(1n, TTL_MS),
        encodeSet("k", new Uint8Array(), { leaseId: 1n }),
      ];
      for (const data of again) world.apply(data, world.term);
      await world.clock.advance(TTL_MS - 100);
      expect([await outcomeOf(world.first.lessor.keep(1n)), world.isThere]).toEqual([TTL_MS, true]);
      await world.clock.advance(TTL_MS + SLACK_MS);
      expect(world.isThere).toBe(false);
    },
  );

  test("that came with a backup cannot be renewed, and ends after its time", async () => {
    const world = new World();
    const body = toBinary(
      KvLeaseSchema,
      create(KvLeaseSchema, { leaseId: 1n, ttlMs: BigInt(TTL_MS), restored: true }),
    );
    world.leases.load([body], new Map([[1n, new LeaseKeys().add("k")]]));
    await world.clock.advance(TTL_MS - 100);
    expect(await outcomeOf(world.first.lessor.keep(1n))).toBe("leaseNotFound");
    expect(world.isThere).toBe(true);
    await world.clock.advance(SLACK_MS + 100);
    expect(world.isThere).toBe(false);
  });

  test("is not said to live when nobody knows what became of its end, which may come as long as there are leaders", async () => {
    const world = new World();
    world.first.losesAnswers = true;
    await world.clock.advance(TTL_MS + SLACK_MS);
    expect([await outcomeOf(world.first.lessor.keep(1n)), world.isThere]).toEqual(["leaseNotFound", true]);
    world.elect(1, true);
    expect(world.isThere).toBe(false);
  });

  test("cannot be renewed once its end is proposed; an end that was dropped is proposed again", async () => {
    const world = new World();
    world.first.refusesProposals = true;
    await world.clock.advance(TTL_MS + SLACK_MS);
    expect(world.isThere).toBe(true);
    world.first.refusesProposals = false;
    world.first.roundMs = 300;
    await world.clock.advance(100);
    const keeping = outcomeOf(world.first.lessor.keep(1n));
    await world.clock.advance(300);
    expect([await keeping, world.isThere]).toEqual(["leaseNotFound", true]);
    await world.clock.advance(200);
    expect(world.isThere).toBe(false);
  });
});

describe("while leadership moves", () => {
  /** Changes the leader at each interval, and returns how long the lease lived. */
  async function lifetimeMs(
    world: World,
    intervalMs: number,
    beforeElection: (leader: Seat) => void,
  ): Promise<number> {
    const startMs = world.clock.nowMs();
    for (let turn = 0; turn < 50; turn += 1) {
      for (let ms = 0; ms < intervalMs && world.isThere; ms += 100) await world.clock.advance(100);
      if (!world.isThere) break;
      beforeElection(turn % 2 === 0 ? world.first : world.second);
      world.elect(turn % 2 === 0 ? 1 : 0, true);
    }
    return world.clock.nowMs() - startMs;
  }

  test.each([
    ["by transfer", 10_000, 0, (leader: Seat) => leader.announceTransfer()],
    ["by crash", 10_000, 3_000, (leader: Seat) => leader.restart()],
    ["by crash, for a long lease", 60_000, 3_000, (leader: Seat) => leader.restart()],
  ])("an abandoned lease expires: %s", async (_, ttlMs, extensionMs, change) => {
    const livedMs = await lifetimeMs(new World(NEWEST_COMMAND_FORMAT, ttlMs), 2_000, change);
    expect(livedMs).toBeGreaterThanOrEqual(ttlMs);
    expect(livedMs).toBeLessThanOrEqual(ttlMs + extensionMs + SLACK_MS);
  });

  test("a renewal after a checkpoint binds the next leader", async () => {
    const world = new World();
    await world.clock.advance(TTL_MS - 100);
    expect(await world.first.lessor.keep(1n)).toBe(TTL_MS);
    world.elect(1);
    await world.clock.advance(TTL_MS);
    expect(world.isThere).toBe(true);
  });

  test("a long lease keeps its progress over a restart of all nodes", async () => {
    const hourMs = 60 * 60_000;
    const world = new World(NEWEST_COMMAND_FORMAT, hourMs);
    world.second.lessor.stop();
    await world.clock.advance(11 * 60_000);
    for (const seat of world.seats) seat.restart();
    world.elect(1);
    const found = await world.second.lessor.find(1n);
    expect(Math.round((found?.remainingMs ?? 0) / 60_000)).toBe(50);
  });
});

test("regular renewals write nothing, and those that follow each other closely share a confirmation", async () => {
  const world = new World();
  await world.clock.advance(500);
  await world.first.lessor.keep(1n);
  const [propose, readIndex] = [vi.spyOn(world.first, "propose"), vi.spyOn(world.first, "readIndex")];
  for (let round = 0; round < 6; round += 1) {
    await world.clock.advance(TTL_MS / 3);
    for (let renewal = 0; renewal < 10; renewal += 1) await world.first.lessor.keep(1n);
  }
  expect([propose.mock.calls.length, readIndex.mock.calls.length]).toEqual([0, 6]);
});

/** What happens next, and how many milliseconds later. */
const steps = fc.array(
  fc.record({
    what: fc.constantFrom("keep", "keep", "keep", "elect", "transfer", "restart", "stall", "slow"),
    at: fc.constantFrom<0 | 1>(0, 1),
    afterMs: fc.integer({ min: 0, max: 3_000 }),
  }),
  { minLength: 5, maxLength: 40 },
);

test("a lease lives for its TTL from the request of every acknowledged renewal", async () => {
  await fc.assert(
    fc.asyncProperty(steps, async (schedule) => {
      const world = new World();
      let promisedUntilMs = 0;
      const check = () => {
        if (!world.isThere) expect(world.clock.nowMs()).toBeGreaterThanOrEqual(promisedUntilMs);
      };
      world.clock.every(50, check);
      for (const { what, at, afterMs } of schedule) {
        const askedMs = world.clock.nowMs();
        const seat = world.seats[at];
        if (what === "elect") world.elect(at, afterMs % 2 === 0);
        else if (what === "transfer") seat.announceTransfer();
        else if (what === "restart") seat.restart();
        else if (what === "stall") await world.clock.stall(afterMs * 5);
        else if (what === "slow") seat.roundMs = afterMs;
        else {
          void outcomeOf(seat.lessor.keep(1n)).then((told) => {
            if (typeof told !== "number") return;
            promisedUntilMs = Math.max(promisedUntilMs, askedMs + told);
            check();
          });
        }
        await world.clock.advance(afterMs);
      }
    }),
    propertyRuns(200),
  );
});
