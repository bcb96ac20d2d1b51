// Faults of the places where nodes run: names that are slow, stale, missing or swapped, and a thread pool that the application
// occupies. A name matters only to new connections, so each fault of a name also ends the old ones.

import { setTimeout as sleep } from "node:timers/promises";
import type { Member } from "./member.js";
import type { NameRecord } from "./names.js";
import type { NemesisContext } from "./nemesis.js";

const SLOW_LOOKUP_MS = 5_000;

export class Surroundings {
  constructor(private readonly context: NemesisContext) {}

  readonly nameFaults: readonly (() => Promise<void>)[] = [
    () => this.#falsify("slow names", (member) => this.#move(member, { delayMs: SLOW_LOOKUP_MS })),
    () => this.#falsify("stale names", (member) => this.#move(member, { address: this.#addressOf(member) })),
    () => this.#falsify("missing names", (member) => this.#move(member, { address: undefined })),
    () =>
      this.#falsify("swapped names", async ({ id }, next) => {
        this.context.cluster.names.falsify(id, { address: this.#addressOf(next) });
        this.context.cluster.links.reset(id, 1);
      }),
  ];

  async occupyPools(): Promise<void> {
    const { cluster, random, log } = this.context;
    const victims = random.shuffled(cluster.running).slice(0, random.int(1, 4));
    log("busy thread pool", victims.map(({ id }) => `node ${id}`).join(", "));
    const releases = victims.map((victim) => victim.occupyPool());
    await sleep(random.between(1_000, 7_000));
    for (const release of releases) release();
  }

  /** Applies the fault to a majority. */
  async #falsify(fault: string, apply: (member: Member, next: Member) => Promise<void>): Promise<void> {
    const { cluster, random, log } = this.context;
    const victims = random.shuffled(cluster.all).slice(0, Math.floor(cluster.all.length / 2) + 1);
    log(fault, victims.map(({ id }) => `node ${id}`).join(", "));
    for (const [at, victim] of victims.entries()) await apply(victim, victims.at(at - 1) ?? victim);
    await sleep(random.between(2_000, 7_000));
    cluster.names.heal();
  }

  #addressOf({ id }: Member): string | undefined {
    return this.context.cluster.names.addressOf(id);
  }

  #move({ id }: Member, record: NameRecord): Promise<void> {
    const { names, links } = this.context.cluster;
    names.falsify(id, record);
    return links.move(id, names.assign(id));
  }
}
