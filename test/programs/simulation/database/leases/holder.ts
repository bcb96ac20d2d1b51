// A program that gets leases, holds them with the product's holder, and gives them up in every way.

import { CommandFailed } from "../../../../../src/database/index.js";
import { leaseTable } from "../../../../../src/database/protocol/leases/lease-table.js";
import type { HeldLease, LeaseTable } from "../../../../../src/database/protocol/leases/lease-types.js";
import { CommandRejected } from "../../../../../src/protocol/command-rejected.js";
import { delay } from "../../../../../src/util/delay.js";
import { Violated } from "../history.js";
import { ignoreOutage } from "../outages.js";
import { HolderMachine } from "./holder-machine.js";
import { type LeaseParts, Link } from "./link.js";
import type { Grant } from "./registry.js";

const KEYS = Array.from({ length: 12 }, (_, at) => `w${at}`);
export const MAX_TTL_MS = 4_000;
const TTLS_MS = [1_000, 1_000, 1_500, 2_500, MAX_TTL_MS];
const MAX_HOLDS = 5;
const CHECK_MS = 100;

export class Holder {
  readonly machine: HolderMachine;
  readonly link: Link;
  readonly #leases: LeaseTable<unknown>;

  constructor(
    readonly name: string,
    private readonly parts: LeaseParts,
  ) {
    this.machine = new HolderMachine(name, parts.world, parts.random);
    this.link = new Link(this.machine, parts);
    this.#leases = leaseTable(this.link);
  }

  /** Lives through one lease, or changes the row of another. */
  async step(): Promise<void> {
    const { random } = this.parts;
    await delay(this.machine, random.between(1, 500));
    const key = random.pick(KEYS);
    const ttlMs = random.pick(TTLS_MS);
    try {
      if (random.chance(0.05)) await this.link.command("revoke", key);
      else if (random.chance(0.1)) await this.link.command("raiseTtl", { key, ttlMs });
      else await this.#use(await this.#join(key, ttlMs, random.chance(0.15)), ttlMs);
    } catch (error) {
      ignoreRefusal(error);
    }
  }

  /** Holds a new lease for two TTLs, and abandons it. @throws Violated */
  async holdWithoutFaults(): Promise<void> {
    const { key, epoch } = await this.#join(this.name, MAX_TTL_MS, false);
    const lease = await this.#leases.hold(key, epoch);
    await delay(this.machine, 2 * MAX_TTL_MS);
    if (lease.signal.aborted)
      throw new Violated("a lease is kept without faults", String(lease.signal.reason));
    lease.abandon();
  }

  async #join(key: string, ttlMs: number, mayReplace: boolean): Promise<Grant> {
    return { key, epoch: BigInt(String(await this.link.command("join", { key, ttlMs, mayReplace }))) };
  }

  async #use({ key, epoch }: Grant, ttlMs: number): Promise<void> {
    const { world, random } = this.parts;
    for (let holds = 0; holds < MAX_HOLDS; holds += 1) {
      const lease = await this.#leases.hold(key, epoch).catch(ignoreOutage);
      if (lease === undefined) continue;
      if (holds > 0) world.count("lease held again");
      await this.#work(epoch, lease, random.between(0, 3 * ttlMs));
      if (random.chance(0.25)) return this.#release(lease);
      if (lease.signal.aborted) continue;
      lease.abandon();
      if (random.chance(0.2)) return;
      // The next renewal arrives at about the time of the expiry.
      await delay(this.machine, ttlMs + random.between(0, 800));
    }
  }

  async #release(lease: HeldLease): Promise<void> {
    try {
      await lease.release();
    } catch (error) {
      if (!(error instanceof CommandFailed && this.parts.judge.hasEndFailed)) throw error;
    }
  }

  async #work(epoch: bigint, lease: HeldLease, durationMs: number): Promise<void> {
    const { world, judge } = this.parts;
    const { pauses } = this.machine;
    const claim = { epoch, lease, wasPaused: () => this.machine.pauses > pauses };
    world.note(this.name, `holds epoch ${epoch}`);
    judge.claims.add(claim);
    for (let workedMs = 0; workedMs < durationMs && !lease.signal.aborted; workedMs += CHECK_MS) {
      judge.checkClaims();
      await delay(this.machine, CHECK_MS);
    }
    judge.claims.delete(claim);
    if (lease.signal.aborted) world.count("lease lost");
    world.note(this.name, `${lease.signal.aborted ? "has lost" : "gives up"} epoch ${epoch}`);
  }
}

/** The link has the judge check that a lease which was not found is gone. */
export function ignoreRefusal(error: unknown): void {
  if (!(error instanceof CommandRejected)) ignoreOutage(error);
}
