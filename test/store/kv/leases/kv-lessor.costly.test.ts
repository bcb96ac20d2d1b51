// Lease expiry on a manual clock: a lease never expires before its promised time, and does expire despite leader changes.

import { create, toBinary } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { describe, expect, test, vi } from "vitest";
import { KvLeaseSchema } from "../../../../src/gen/records/store_pb.js";
import { ServiceError } from "../../../../src/raft/routing/errors.js";
import type { CallOptions } from "../../../../src/raft/runtime/calls/calls.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import {
  encodeAllowFormat,
  encodeExpireLease,
  encodeGrantLease,
  encodeRevokeLease,
  encodeSet,
} from "../../../../src/store/kv/commands/kv-command.js";
import { formatWith, NEWEST_COMMAND_FORMAT } from "../../../../src/store/kv/kv-formats.js";
import { KvLessor, type LessorNode } from "../../../../src/store/kv/leases/kv-lessor.js";
import { LeaseKeys } from "../../../../src/store/kv/metadata/lease-keys.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { propertyRuns } from "../../../support/property.js";
import { memoryStore } from "../support.js";

const TTL_MS = 5_000;
/** How long a lease may outlive its TTL. */
const SLACK_MS = 700;

/** The store that all nodes share. Only the leader of the latest term can change it. */
class World {
  readonly clock = new ManualClock();
  readonly store = memoryStore();
  readonly leases = this.store.state.leases;
  readonly seats = [new Seat(this, 1n), new Seat(this, 2n)] as const;
  /** Proposals that are not committed yet. */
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
   * Elects a leader. Earlier leaders are not notified and still believe that they lead. @param inherits whether the new leader
   * has the previous leader's proposals in its log, and commits them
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
  lessor: KvLessor;
  /** Notifies the lessor of a leadership transfer. */
  announceTransfer = (): void => {};
  /** The round-trip time to a majority. */
  roundMs = 0;
  refusesProposals = false;
  /** Makes proposals fail with an unknown outcome. They may still be committed later. */
  losesResponses = false;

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

  #newLessor(): KvLessor {
    const { leases, clock, store } = this.world;
    const commandFormats = {
      get allowed(): number {
        return store.state.commandFormat;
      },
    };
    return new KvLessor({ node: this, machine: { leases, commandFormats }, clock });
  }

  async readIndex(): Promise<bigint> {
    await this.#travel();
    const isConfirmed = this.term === this.world.term;
    // An election while the response is in flight goes unnoticed.
    await this.#travel();
    if (!isConfirmed) this.isLeader = false;
    return 0n;
  }

  async propose(data: Uint8Array): Promise<void> {
    if (this.refusesProposals) throw new RaftNodeError("proposalDropped", "temporarily unavailable");
    const { term } = this;
    if (term !== this.world.term) throw new RaftNodeError("outcomeUnknown", "deposed");
    const { proposed } = this.world;
    const commit = () => this.world.apply(data, term);
    proposed.push(commit);
    if (this.losesResponses) throw new RaftNodeError("outcomeUnknown", "outcome unknown");
    // Three legs: the request, the disk write and the response.
    for (let hop = 0; hop < 3; hop += 1) await this.#travel();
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

test("a deposed leader cannot list or find leases", async () => {
  for (const send of [(lessor: KvLessor) => lessor.list(), (lessor: KvLessor) => lessor.find(1n)]) {
    const world = new World();
    await expect(send(world.first.lessor)).resolves.toBeTruthy();
    world.elect(1);
    await expect(send(world.first.lessor), `${send}`).rejects.toBeInstanceOf(RaftNodeError);
  }
});

test("an expiry is proposed once, even while the disk is nearly full", async () => {
  const world = new World(formatWith("linkedSessions"));
  const propose = vi.spyOn(world.first, "propose");
  await world.clock.advance(TTL_MS);
  world.first.roundMs = 1_000;
  await world.clock.advance(2 * SLACK_MS);
  expect(propose.mock.calls).toEqual([
    [encodeExpireLease(1n, world.term, undefined), { essential: true, deadlineMs: Number.POSITIVE_INFINITY }],
  ]);
});

test("a lease cannot be renewed after its expiry fails with an unknown error", async () => {
  const world = new World();
  vi.spyOn(world.first, "propose").mockRejectedValue(new Error("something else"));
  await world.clock.advance(TTL_MS + SLACK_MS);
  expect(await outcomeOf(world.first.lessor.keep(1n))).toBe("leaseNotFound");
});

test.each<[string, (lessor: KvLessor, call: CallOptions) => Promise<unknown>, unknown]>([
  ["renewed", (lessor, call) => lessor.keep(2n, call), TTL_MS],
  ["looked up", (lessor, call) => lessor.find(2n, call), { lease: { id: 2n }, remainingMs: TTL_MS }],
  ["listed", (lessor, call) => lessor.list(call), [{ lease: { id: 1n } }, { lease: { id: 2n } }]],
])("a new leader catches up on a granted lease before it is %s", async (_, send, expected) => {
  const world = new World();
  const readIndex = vi.spyOn(world.first, "readIndex").mockImplementation(async () => {
    await world.clock.settle();
    world.apply(encodeGrantLease(2n, TTL_MS), world.term);
    return 0n;
  });
  const call = { deadlineMs: 7 };
  expect({ response: await send(world.first.lessor, call) }).toMatchObject({ response: expected });
  expect(readIndex.mock.calls).toEqual([[call]]);
});

test("a mass expiry limits its proposals in flight and revokes every lease", async () => {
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

test("rejected expiries are proposed again, however many there are", async () => {
  const world = new World();
  for (let id = 2n; id <= 300n; id += 1n) world.apply(encodeGrantLease(id, TTL_MS), world.term);
  world.first.refusesProposals = true;
  await world.clock.advance(TTL_MS + SLACK_MS);
  expect(world.leases.count).toBe(300);
  world.first.refusesProposals = false;
  await world.clock.advance(SLACK_MS);
  expect(world.leases.count).toBe(0);
});

describe("lease lifetime", () => {
  test("a lease that is not renewed expires after its TTL, and not before", async () => {
    const world = new World();
    await world.clock.advance(TTL_MS);
    expect(world.isThere).toBe(true);
    await world.clock.advance(SLACK_MS);
    expect([world.isThere, world.leases.count]).toEqual([false, 0]);
    expect(await outcomeOf(world.first.lessor.keep(1n))).toBe("leaseNotFound");
  });

  test("a renewal resets the remaining time to the full TTL", async () => {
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

  test("the remaining time is 0, not negative, while the expiry is pending", async () => {
    const world = new World();
    await world.clock.advance(TTL_MS + 400);
    expect(await world.first.lessor.list()).toMatchObject([{ lease: { id: 1n }, remainingMs: 0 }]);
  });

  test("a lease survives a leader stall that delays its renewal", async () => {
    const world = new World();
    await world.clock.advance(TTL_MS - 100);
    await world.clock.stall(60_000);
    expect(await outcomeOf(world.first.lessor.keep(1n))).toBe(TTL_MS);
    await world.clock.advance(TTL_MS);
    expect(world.isThere).toBe(true);
  });

  test("a lease does not expire while its renewal waits for a majority", async () => {
    const world = new World();
    await world.clock.advance(TTL_MS - 100);
    world.first.roundMs = 1_500;
    const keeping = outcomeOf(world.first.lessor.keep(1n));
    await world.clock.advance(4_000);
    expect([await keeping, world.isThere]).toEqual([TTL_MS, true]);
  });

  test("each new leader resets the TTL while a member cannot apply checkpoints", async () => {
    const world = new World(formatWith("linkedSessions"));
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

  test("a renewal fails on a deposed leader, even if it is re-elected meanwhile", async () => {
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
  ])("a lease id granted again after it %s gets a full TTL and can be renewed", async (_, afterMs) => {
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
  });

  test("a lease restored from a backup cannot be renewed, and expires after its TTL", async () => {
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

  test("a lease cannot be renewed while the outcome of its expiry is unknown", async () => {
    const world = new World();
    world.first.losesResponses = true;
    await world.clock.advance(TTL_MS + SLACK_MS);
    expect([await outcomeOf(world.first.lessor.keep(1n)), world.isThere]).toEqual(["leaseNotFound", true]);
    world.elect(1, true);
    expect(world.isThere).toBe(false);
  });

  test("a dropped expiry is proposed again, and blocks renewals once proposed", async () => {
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

describe("leader changes", () => {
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

  test("the next leader honours a renewal made after a checkpoint", async () => {
    const world = new World();
    await world.clock.advance(TTL_MS - 100);
    expect(await world.first.lessor.keep(1n)).toBe(TTL_MS);
    world.elect(1);
    await world.clock.advance(TTL_MS);
    expect(world.isThere).toBe(true);
  });

  test("a long lease keeps its elapsed time across a restart of all nodes", async () => {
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

test("regular renewals propose nothing, and close ones share a read index", async () => {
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

/** Generates actions, each with the time that passes after it. */
const steps = fc.array(
  fc.record({
    action: fc.constantFrom("keep", "keep", "keep", "elect", "transfer", "restart", "stall", "slow"),
    at: fc.constantFrom<0 | 1>(0, 1),
    afterMs: fc.integer({ min: 0, max: 3_000 }),
  }),
  { minLength: 5, maxLength: 40 },
);

/** A renewal is acknowledged while a checkpoint of the earlier deadline is in flight, and then the leader changes. */
const RENEWAL_DURING_CHECKPOINT = [
  { action: "keep", at: 0, afterMs: 500 },
  { action: "keep", at: 0, afterMs: 1_500 },
  { action: "slow", at: 0, afterMs: 400 },
  { action: "transfer", at: 0, afterMs: 0 },
  { action: "keep", at: 0, afterMs: 700 },
  { action: "elect", at: 1, afterMs: 0 },
] as const;

test("a lease lives for its TTL from the request of every acknowledged renewal", async () => {
  await fc.assert(
    fc.property(steps, async (schedule) => {
      const world = new World();
      let promisedUntilMs = 0;
      const check = () => {
        if (!world.isThere) expect(world.clock.nowMs()).toBeGreaterThanOrEqual(promisedUntilMs);
      };
      world.clock.every(50, check);
      for (const { action, at, afterMs } of schedule) {
        const requestedMs = world.clock.nowMs();
        const seat = world.seats[at];
        if (action === "elect") world.elect(at, afterMs % 2 === 0);
        else if (action === "transfer") seat.announceTransfer();
        else if (action === "restart") seat.restart();
        else if (action === "stall") await world.clock.stall(afterMs * 5);
        else if (action === "slow") seat.roundMs = afterMs;
        else {
          void outcomeOf(seat.lessor.keep(1n)).then((received) => {
            if (typeof received !== "number") return;
            promisedUntilMs = Math.max(promisedUntilMs, requestedMs + received);
            check();
          });
        }
        await world.clock.advance(afterMs);
      }
      await world.clock.advance(TTL_MS);
    }),
    { ...propertyRuns(200), examples: [[[...RENEWAL_DURING_CHECKPOINT]]] },
  );
});
