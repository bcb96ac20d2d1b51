// Who counts the time of leases, on a clock that the test moves: nobody who renewed in time loses a lease, and whoever was
// told that it lives for so long has it for so long, whatever leaders do and however long answers take.

import { create, toBinary } from "@bufbuild/protobuf";
import fc from "fast-check";
import { describe, expect, test, vi } from "vitest";
import { KvLeaseSchema, type KvRecord, KvRecordSchema } from "../../../../src/gen/records_pb.js";
import { RaftNodeError } from "../../../../src/node/errors.js";
import type { CallOptions } from "../../../../src/node/requests/calls.js";
import {
  applyEncodedCommand,
  encodeGrantLease,
  encodeRevokeLease,
  encodeSet,
  type KvView,
} from "../../../../src/placement/kv/commands/kv-command.js";
import { KvSessions } from "../../../../src/placement/kv/kv-sessions.js";
import { KvLeases } from "../../../../src/placement/kv/leases/kv-leases.js";
import { Lessor, type LessorNode } from "../../../../src/placement/kv/leases/kv-lessor.js";
import { KvAuth } from "../../../../src/placement/users/auth.js";
import { ServiceError } from "../../../../src/services/connect-errors.js";
import { ManualClock } from "../../../support/node-clock.js";
import { propertyRuns } from "../../../support/property.js";

const TTL_MS = 5_000;
/** How much longer than its time a lease may last. */
const SLACK_MS = 700;

/** The store as every node has it, and who may change it: the leader of the newest term. */
class World {
  readonly clock = new ManualClock();
  readonly leases = new KvLeases();
  readonly seats = [new Seat(this, 1n), new Seat(this, 2n)] as const;
  readonly #records = new Map<string, KvRecord>();
  readonly #sessions = new KvSessions();
  /** Not committed yet. */
  readonly proposed: (() => void)[] = [];
  term = 0n;
  #index = 0n;
  readonly #view: KvView = {
    revision: 0n,
    commandFormat: 1,
    compactedRevision: 0n,
    restoredRevisions: [],
    leases: this.leases,
    auth: new KvAuth(),
    read: (key) => this.#records.get(key),
    write: (key, value, before, leaseId) => {
      this.leases.move(key, before?.leaseId ?? 0n, leaseId);
      if (value === undefined) this.#records.delete(key);
      else this.#records.set(key, create(KvRecordSchema, { value, leaseId }));
    },
    range: () => ({ entries: [], more: false, bytes: 0 }),
    records: () => [],
  };

  constructor() {
    this.elect(0);
    this.apply(encodeGrantLease(1n, TTL_MS), this.term);
    this.apply(encodeSet("k", new Uint8Array(), { leaseId: 1n }), this.term);
  }

  get first(): Seat {
    return this.seats[0];
  }

  get second(): Seat {
    return this.seats[1];
  }

  get isThere(): boolean {
    return this.#records.has("k");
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
    this.#index += 1n;
    applyEncodedCommand(this.#view, this.#sessions, { index: this.#index, term, data });
  }
}

class Seat implements LessorNode {
  isLeader = false;
  term = 0n;
  leaderId = undefined;
  leaderAddress = undefined;
  readonly lessor: Lessor;
  /** How long a majority takes to answer. */
  roundMs = 0;
  refusesProposals = false;
  /** What it proposes may be committed later. */
  losesAnswers = false;

  constructor(
    private readonly world: World,
    readonly id: bigint,
  ) {
    this.lessor = new Lessor({ node: this, leases: world.leases, clock: world.clock });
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
    if (term !== this.world.term) return;
    const { proposed } = this.world;
    const commit = () => this.world.apply(data, term);
    proposed.push(commit);
    if (this.losesAnswers) throw new RaftNodeError("outcomeUnknown", "nobody knows");
    // There, to the disk, and back.
    for (let way = 0; way < 3; way += 1) await this.#travel();
    const at = proposed.indexOf(commit);
    if (at >= 0) proposed.splice(at, 1)[0]?.();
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

test("the end of a lease is proposed once, for this term alone, without a deadline, and also while the disk is too full", async () => {
  const world = new World();
  const propose = vi.spyOn(world.first, "propose");
  world.first.roundMs = 1_000;
  await world.clock.advance(TTL_MS + 2 * SLACK_MS);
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
    world.first.roundMs = 3_000;
    await world.clock.advance(TTL_MS - 100);
    const keeping = outcomeOf(world.first.lessor.keep(1n));
    await world.clock.advance(3_000);
    expect([await keeping, world.isThere]).toEqual([TTL_MS, true]);
  });

  test("has its whole time again under a new leader, and under an old one that leads again", async () => {
    const world = new World();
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
      create(KvLeaseSchema, { leaseId: 1n, ttlMs: TTL_MS, restored: true }),
    );
    world.leases.load([body], new Map([[1n, new Set(["k"])]]));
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

/** What happens next, and how many milliseconds later. */
const steps = fc.array(
  fc.record({
    what: fc.constantFrom("keep", "keep", "keep", "elect", "stall", "slow"),
    at: fc.constantFrom<0 | 1>(0, 1),
    afterMs: fc.integer({ min: 0, max: 3_000 }),
  }),
  { minLength: 5, maxLength: 40 },
);

test("who was told that a lease lives has it for its time, counted from when he asked", async () => {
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
