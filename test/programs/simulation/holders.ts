// Lease and lock clients. Each queues for a single lock with a key under its own lease, and trusts the lease as the product's
// client does. They check that a key exists while its lease is alive, and that the lock has one holder.

import { create } from "@bufbuild/protobuf";
import { RangeRequestSchema } from "../../../src/gen/raftnode/kv_pb.js";
import { encodeGrantLease, encodeRevokeLease, encodeSet } from "../../../src/store/kv/commands/kv-command.js";
import type { KvWriter } from "../../../src/store/kv/kv-writer.js";
import type { Random } from "../../../src/testing/time/random.js";
import type { Trace } from "../../../src/testing/time/trace.js";
import { readRange } from "../../store/kv/read-at-once.js";
import { type CallResult, type CallWorld, callHost } from "./calls.js";
import type { Host, Up } from "./host.js";
import type { Observation } from "./observation.js";

/** The share of the TTL for which a lease is trusted without renewal, as in src/store/client/lease.ts. */
const TRUSTED_SHARE = 0.9;
const LOCK = "lock/";
const TIMEOUT_MS = 500;

export interface HolderWorld extends CallWorld {
  readonly trace: Trace;
  readonly hosts: () => readonly Host[];
  readonly observe: (observation: Observation) => void;
  readonly count: (what: string) => void;
}

/** Tracks which client claims the lock, and until when. */
export class LockClaims {
  #holder: string | undefined;
  #untilMs = 0;

  /** @returns the other holder, if there is one */
  enter(holder: string, nowMs: number, untilMs: number): string | undefined {
    if (this.#holder !== undefined && this.#holder !== holder && nowMs < this.#untilMs) return this.#holder;
    this.#holder = holder;
    this.#untilMs = untilMs;
    return undefined;
  }

  leave(holder: string): void {
    if (this.#holder === holder) this.#holder = undefined;
  }
}

interface HeldLease {
  readonly id: bigint;
  readonly ttlMs: number;
  trustedUntilMs: number;
}

export class Holder {
  #stopped = false;
  #turns = 0;
  #leader: Host | undefined;

  constructor(
    private readonly name: string,
    private readonly world: HolderWorld,
    private readonly book: LockClaims,
    private readonly random: Random,
  ) {}

  stop(): void {
    this.#stopped = true;
  }

  async work(): Promise<void> {
    while (!this.#stopped) {
      await this.world.scheduler.sleep(this.random.between(10, 400));
      const lease = await this.#grant(this.random.pick([1_000, 1_500, 3_000]));
      if (lease !== undefined) await this.#takeTurn(lease);
    }
  }

  async #grant(ttlMs: number): Promise<HeldLease | undefined> {
    const sentMs = this.world.scheduler.nowMs;
    const response = await this.#callLeader((writer) => writer.propose(encodeGrantLease(0n, ttlMs), CALL));
    if (response.kind !== "ok") return undefined;
    this.world.observe({ type: "issued", what: `lease ${response.value.leaseId}` });
    return { id: response.value.leaseId, ttlMs, trustedUntilMs: sentMs + TRUSTED_SHARE * ttlMs };
  }

  async #takeTurn(lease: HeldLease): Promise<void> {
    const { scheduler, count } = this.world;
    this.#turns += 1;
    const key = `${LOCK}${this.name}-${this.#turns}`;
    const value = Buffer.from(this.name);
    const set = await this.#callLeader((writer) =>
      writer.propose(encodeSet(key, value, { leaseId: lease.id }), CALL),
    );
    // If the write's outcome is unknown, the key stays in the queue at most until the lease expires.
    if (set.kind !== "ok") return;
    this.world.observe({ type: "issued", what: `revision ${set.value.modRevision}` });
    let polls = this.random.int(1, 20);
    while (!this.#stopped && polls > 0 && this.#isTrusted(lease)) {
      if (await this.#hasTurn(lease, key)) {
        polls -= 1;
        count("lock held");
      }
      await this.#renew(lease);
      await scheduler.sleep(this.random.between(5, 150));
    }
    // Sometimes simulates a crash, which leaves the lock held until the lease expires.
    this.book.leave(this.name);
    if (this.random.chance(0.6))
      await this.#callLeader((writer) => writer.propose(encodeRevokeLease(lease.id), CALL));
  }

  /** Checks the queue on a random node. */
  async #hasTurn(lease: HeldLease, key: string): Promise<boolean> {
    const { scheduler, violated } = this.world;
    const host = this.#someHost();
    if (host === undefined) return false;
    const request = create(RangeRequestSchema, { range: { range: { case: "prefix", value: LOCK } } });
    const response = await this.#call(host, async ({ node, machine }) => {
      await node.readIndex(CALL);
      return readRange(machine, request);
    });
    if (response.kind !== "ok" || !this.#isTrusted(lease)) return false;
    const queue = response.value.entries.toSorted((a, b) => Number(a.createRevision - b.createRevision));
    if (!queue.some((entry) => entry.key === key)) {
      const leftMs = (lease.trustedUntilMs - scheduler.nowMs).toFixed(0);
      violated(
        "keys of a live lease exist",
        `${key} is missing on node ${host.id} at revision ${response.value.revision}; lease ${lease.id} has ${leftMs} ms left`,
      );
    }
    if (queue[0]?.key !== key) return false;
    const other = this.book.enter(this.name, scheduler.nowMs, lease.trustedUntilMs);
    if (other !== undefined) {
      violated("mutual exclusion", `${this.name} acquired the lock with ${key}, which ${other} still holds`);
    }
    return true;
  }

  async #renew(lease: HeldLease): Promise<void> {
    const { scheduler, violated } = this.world;
    const sentMs = scheduler.nowMs;
    if (lease.trustedUntilMs - sentMs > 0.7 * lease.ttlMs) return;
    const response = await this.#callLeader((writer) => writer.lessor.keep(lease.id, CALL));
    if (response.kind === "ok") {
      lease.trustedUntilMs = sentMs + TRUSTED_SHARE * response.value;
    } else if (response.kind === "refused" && response.code === "leaseNotFound" && this.#isTrusted(lease)) {
      const leftMs = (lease.trustedUntilMs - scheduler.nowMs).toFixed(0);
      violated(
        "leases last for their TTL",
        `lease ${lease.id} of ${this.name} expired ${leftMs} ms too early`,
      );
    }
  }

  #isTrusted({ trustedUntilMs }: HeldLease): boolean {
    return this.world.scheduler.nowMs < trustedUntilMs;
  }

  /** Calls a node that believes it is the leader. */
  async #callLeader<T>(run: (writer: KvWriter) => Promise<T>): Promise<CallResult<T>> {
    const leading = this.world.hosts().filter(({ up }) => up?.node.isLeader === true);
    // Mostly stays with the same node while it claims to lead, because it may be a stale leader.
    const isKnown = this.#leader !== undefined && leading.includes(this.#leader) && this.random.chance(0.95);
    const host = isKnown ? this.#leader : leading.length > 0 ? this.random.pick(leading) : this.#someHost();
    this.#leader = host;
    if (host === undefined) return { kind: "lost" };
    return this.#call(host, ({ writer }) => run(writer));
  }

  #call<T>(host: Host, run: (up: Up) => Promise<T>): Promise<CallResult<T>> {
    return callHost(this.world, this.random, host, TIMEOUT_MS, run);
  }

  #someHost(): Host | undefined {
    const up = this.world.hosts().filter(({ state }) => state === "up");
    return up.length === 0 ? undefined : this.random.pick(up);
  }
}

const CALL = { deadlineMs: TIMEOUT_MS };
