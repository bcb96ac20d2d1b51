// Gathers the periodic renewals of one table, so that a program with thousands of leases sends few requests.

import type { Cancel } from "../../../util/clock.js";
import { type LeaseId, MAX_BATCH_LEASES } from "./lease-id.js";
import type { LeaseSource } from "./lease-source.js";

/** A twentieth of the shortest TTL. */
const GATHER_MS = 50;

interface Waiting {
  readonly lease: LeaseId;
  readonly deadlineMs: number;
  readonly signal: AbortSignal;
  readonly resolve: (ttlMs: Promise<number>) => void;
}

export class RenewalBatches {
  readonly #waiting: Waiting[] = [];
  #cancelTimer: Cancel | undefined;

  constructor(private readonly source: LeaseSource) {}

  /** Returns the TTL. @param signal aborts when the holder gives up @throws as `LeaseSource.renew` does */
  async renew(lease: LeaseId, deadlineMs: number, signal: AbortSignal): Promise<number> {
    const ttlMs = await new Promise<number>((resolve) => {
      this.#waiting.push({ lease, deadlineMs, signal, resolve });
      if (this.#waiting.length >= MAX_BATCH_LEASES) this.#send();
      else this.#cancelTimer ??= this.source.clock.after(GATHER_MS, () => this.#send());
    });
    return ttlMs > 0 ? ttlMs : this.source.renew(lease, { deadlineMs, signal });
  }

  #send(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
    const gathered = this.#waiting.splice(0);
    for (const { signal, resolve } of gathered) if (signal.aborted) resolve(Promise.reject(signal.reason));
    const batch = gathered.filter(({ signal }) => !signal.aborted);
    if (batch.length === 0) return;
    const leases = batch.map(({ lease }) => lease);
    const deadlineMs = Math.max(...batch.map((waiting) => waiting.deadlineMs));
    const response = this.source.renewBatch(leases, { deadlineMs });
    for (const [at, { resolve }] of batch.entries()) resolve(response.then((ttls) => ttls[at] ?? 0));
  }
}
