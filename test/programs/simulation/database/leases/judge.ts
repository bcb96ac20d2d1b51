// Compares what the holders believe with what is committed. A lease counts as ended when the first node applies its end.

import { isDeepStrictEqual } from "node:util";
import type { HeldLease } from "../../../../../src/database/protocol/leases/lease-types.js";
import type { LogIndex } from "../../../../../src/raft/core/types.js";
import { Violated } from "../history.js";
import type { ObservedWorld } from "../observed-world.js";
import type { Grant, JournalEntry, Tables } from "./registry.js";

/** No node's clock runs faster than this, and no holder's runs slower than the simulated time. */
export const MAX_NODE_RATE = 1.1;

export interface Claim {
  readonly epoch: bigint;
  readonly lease: HeldLease;
  /** A pause delays the timer that aborts the signal. */
  readonly wasPaused: () => boolean;
}

export class Judge {
  readonly grants: Grant[] = [];
  readonly claims = new Set<Claim>();
  /** The epochs for which a release was sent. */
  readonly releases = new Set<bigint>();
  /** Whether `onEnd` has thrown or rejected, which fails a release and delays an expiry. */
  hasEndFailed = false;
  /** The epoch of each key. An epoch is a log index, so it identifies its lease. */
  readonly #live = new Map<string, bigint>();
  readonly #expiredAtMs = new Map<bigint, number>();
  readonly #promisedUntilMs = new Map<bigint, number>();
  #appliedIndex: LogIndex = 0n;
  #journalLength = 0;
  #violation: Violated | undefined;

  constructor(private readonly world: ObservedWorld) {}

  get live(): Grant[] {
    return Array.from(this.#live, ([key, epoch]) => ({ key, epoch }));
  }

  /** The checks run inside nodes and holders, which would catch an exception. @throws Violated */
  requireNoViolation(): void {
    if (this.#violation !== undefined) throw this.#violation;
  }

  applied(index: LogIndex, { workers, journal }: Tables): void {
    if (index <= this.#appliedIndex) return;
    this.#appliedIndex = index;
    for (const [, entry] of journal.range({ start: this.#journalLength })) this.#follow(entry);
    const rows = new Map(Array.from(workers.range(), ([key, { epoch }]) => [key, epoch]));
    if (!isDeepStrictEqual(rows, this.#live))
      this.#violated(
        "an end is one transaction",
        `the rows are [${[...rows]}], and the journal has [${[...this.#live]}]`,
      );
  }

  checkClaims(): void {
    for (const { epoch, lease, wasPaused } of this.claims) {
      if (!this.#expiredAtMs.has(epoch)) continue;
      if (lease.remainingMs > 0)
        this.#violated("a held lease has not expired", `epoch ${epoch} has ${lease.remainingMs} ms left`);
      if (!lease.signal.aborted && !wasPaused())
        this.#violated("the signal aborts before the expiry", `that of epoch ${epoch} has not aborted`);
    }
  }

  /** A node has acknowledged a renewal. That binds the cluster, whether or not a holder is still waiting for the response. */
  renewed(epoch: bigint, receivedMs: number, ttlMs: number): void {
    if (ttlMs === 0) return;
    const untilMs = receivedMs + ttlMs / MAX_NODE_RATE;
    this.#promisedUntilMs.set(epoch, Math.max(untilMs, this.#promisedUntilMs.get(epoch) ?? 0));
    this.#checkPromise(epoch);
  }

  reportedGone(epoch: bigint, report: "notFound" | "a completed release"): void {
    this.world.count(`lease ${report === "notFound" ? "not found" : "release completed"}`);
    if (this.live.some((grant) => grant.epoch === epoch))
      this.#violated(`${report} is true`, `the row of epoch ${epoch} exists`);
  }

  #follow({ event, key, epoch }: JournalEntry): void {
    this.#journalLength += 1;
    this.world.count(`lease ${event}`);
    this.world.note("journal", `${key} with epoch ${epoch} is ${event}`);
    if (event === "granted") {
      this.grants.push({ key, epoch });
      this.#live.set(key, epoch);
      return;
    }
    if (this.#live.get(key) !== epoch) this.#violated("a lease ends once", `epoch ${epoch} had ended before`);
    this.#live.delete(key);
    if (event === "released" && !this.releases.has(epoch))
      this.#violated("a release ends only its own epoch", `nobody has released epoch ${epoch}`);
    if (event !== "expired") return;
    this.#expiredAtMs.set(epoch, this.world.time.nowMs);
    this.checkClaims();
    this.#checkPromise(epoch);
  }

  #checkPromise(epoch: bigint): void {
    const expiredAtMs = this.#expiredAtMs.get(epoch) ?? Number.POSITIVE_INFINITY;
    const earlyMs = (this.#promisedUntilMs.get(epoch) ?? 0) - expiredAtMs;
    if (earlyMs > 0)
      this.#violated("a renewal lasts for its TTL", `epoch ${epoch} expired ${earlyMs} ms early`);
  }

  #violated(invariant: string, what: string): void {
    if (this.#violation !== undefined) return;
    this.world.note("judge", `VIOLATED: ${invariant}`);
    this.#violation = new Violated(invariant, `at ${this.world.time.nowMs.toFixed(0)} ms, ${what}`);
  }
}
