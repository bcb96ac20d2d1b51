// Calls some addresses at intervals. It does not wait for the calls, so a slow one delays neither the others nor discovery's loop.

import type { Clock } from "../../util/clock.js";
import type { Sighting, Visit } from "./ports.js";

export class PeriodicVisits {
  /** When the next call to each address is due. Infinity while a call is in flight. */
  readonly #dueAtMs = new Map<string, number>();

  constructor(
    private readonly visit: Visit,
    private readonly clock: Pick<Clock, "nowMs">,
    private readonly intervalMs: number,
  ) {}

  /** Starts the calls that are due, and forgets the addresses that are no longer given. A new address is called at once. */
  call(addresses: readonly string[], onResult?: (sighting: Sighting) => void): void {
    for (const [address, dueAtMs] of this.#dueAtMs)
      if (!addresses.includes(address) && Number.isFinite(dueAtMs)) this.#dueAtMs.delete(address);
    for (const address of addresses) {
      if (this.clock.nowMs() < (this.#dueAtMs.get(address) ?? Number.NEGATIVE_INFINITY)) continue;
      this.#dueAtMs.set(address, Number.POSITIVE_INFINITY);
      void this.visit(address).then((sighting) => {
        this.#dueAtMs.set(address, this.clock.nowMs() + this.intervalMs);
        onResult?.(sighting);
      });
    }
  }
}
