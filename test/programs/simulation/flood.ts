// Overloads the leader from time to time: commands become slow, and a caller sends three times what the leader can apply.

import type { Random } from "../../../src/testing/time/random.js";
import { callHost } from "./calls.js";
import type { ClientWorld } from "./clients.js";
import type { Host } from "./host.js";
import { singleKey } from "./registers.js";

const FACTOR = 3;
const TIMEOUT_MS = 4_000;
const REGISTER = singleKey("flood");

export class Flood {
  #sent = 0;
  #stopped = false;

  constructor(
    private readonly world: ClientWorld & { readonly count: (what: string) => void },
    private readonly random: Random,
  ) {}

  stop(): void {
    this.#stopped = true;
  }

  async work(): Promise<void> {
    while (!this.#stopped) {
      await this.world.scheduler.sleep(this.random.between(1_000, 8_000));
      await this.#overload(this.random.pick([15, 40]), this.random.between(500, 3_000));
    }
  }

  async #overload(commandMs: number, durationMs: number): Promise<void> {
    const { scheduler, hosts, trace } = this.world;
    const slowed = hosts().map(({ machine }) => machine);
    trace.add("flood", `commands take ${commandMs} ms`);
    for (const machine of slowed) machine.commandMs = commandMs;
    for (let ms = 0; ms < durationMs && !this.#stopped; ms += commandMs) {
      const leader = hosts().find(({ up }) => up?.node.isLeader === true);
      for (let nth = 0; nth < FACTOR && leader !== undefined; nth += 1) void this.#send(leader);
      await scheduler.sleep(commandMs);
    }
    for (const machine of slowed) machine.commandMs = 0;
  }

  async #send(host: Host): Promise<void> {
    const { observe, count } = this.world;
    this.#sent += 1;
    const data = REGISTER.encode({ value: `${this.#sent}`, ifModRevision: undefined, writeId: undefined });
    const deadlineMs = this.random.pick([400, 1_000]);
    const response = await callHost(this.world, this.random, host, TIMEOUT_MS, ({ node }) =>
      node.propose(data, { deadlineMs }),
    );
    count(`flood ${response.kind === "refused" ? response.code : response.kind}`);
    if (response.kind === "refused" && !response.mayBeApplied) observe({ type: "refused", data });
  }
}
