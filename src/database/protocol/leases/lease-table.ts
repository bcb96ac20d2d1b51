// `leases.NAME` of a replica or a remote client, and the leases that it holds.

import { CommandRejected } from "../../../protocol/command-rejected.js";
import {
  elapsedMs,
  LeaseHolder,
  type Renewal,
  readClocks,
  reliableMs,
  STEP_SHARE,
} from "../../../protocol/lease-holder.js";
import type { StateCallOptions } from "../../../raft/routing/local-client.js";
import { invalid, RaftNodeError } from "../../../raft/runtime/errors.js";
import type { Cancel } from "../../../util/clock.js";
import { nextTurn, rejectingLater } from "../../../util/next-turn.js";
import { checkedSignal, onAbortOf } from "../../../util/shared-signal.js";
import { shown } from "../../../util/shown.js";
import { requireKnownOptions } from "../../../util/unknown-option.js";
import { isObject } from "../values/object-kinds.js";
import { describeLease, type LeaseId, leaseId, MAX_BATCH_LEASES } from "./lease-id.js";
import type { LeaseSource } from "./lease-source.js";
import type { HeldLease, LeaseTable } from "./lease-types.js";
import { whileHeld } from "./while-held.js";

/** Behind a proxy, a client cannot see that its renewal has reached a frozen node. This leaves time for four attempts. */
const RESEND_SHARE = 0.15;
/** A twentieth of the shortest TTL. */
const GATHER_MS = 50;

export function leaseTable(source: LeaseSource): LeaseTable<unknown> {
  const { clock } = source;
  const batches = new RenewalBatches(source);
  const table: LeaseTable<unknown> = {
    renew: async (key, epoch, options) => source.renew(leaseId(key, epoch), checked(options)),
    async hold(key, epoch, options) {
      const lease = leaseId(key, epoch);
      const holder = await startHolder(source, batches, lease, checked(options));
      const release: Release = async (limits) => source.release(lease, checked(limits));
      return new Lease(holder, (limits) => rejectingLater(clock, release(limits)));
    },
    async whileHeld(key, epoch, work, options) {
      const lease = leaseId(key, epoch);
      if (typeof work !== "function")
        throw invalid("whileHeld needs a function, as in whileHeld(key, epoch, async (lease) => { … })");
      const stop = checkedSignal(checked(options, ["signal"], "whileHeld").signal, invalid);
      if (options !== undefined && "aborted" in options)
        throw invalid("whileHeld takes its signal in an object, as in { signal: stop }");
      const hold = (limits: StateCallOptions): Promise<LeaseHolder> =>
        startHolder(source, batches, lease, limits);
      await whileHeld({ source, lease, hold, work, stop });
      if (stop?.aborted === true) await nextTurn(clock);
    },
  };
  return {
    renew: (key, epoch, options) => rejectingLater(clock, table.renew(key, epoch, options)),
    hold: (key, epoch, options) => rejectingLater(clock, table.hold(key, epoch, options)),
    whileHeld: (key, epoch, work, options) =>
      rejectingLater(clock, table.whileHeld(key, epoch, work, options)),
  };
}

async function startHolder(
  source: LeaseSource,
  batches: RenewalBatches,
  lease: LeaseId,
  options: StateCallOptions,
): Promise<LeaseHolder> {
  const first = await firstRenewal(source, lease, options);
  source.stopped.throwIfAborted();
  const holder = new LeaseHolder(first, {
    clock: source.clock,
    random: () => source.random(),
    renew: (deadlineMs, lost) => timed(source, () => batches.renew(lease, deadlineMs, lost)),
    isGone: (error) => error instanceof CommandRejected,
    lossError: (why, cause) => lossError(describeLease(source.table, lease), why, cause),
    resendShare: RESEND_SHARE,
  });
  const unlink = onAbortOf(source.stopped, () => holder.lose("its client or node has stopped"));
  onAbortOf(holder.signal, unlink);
  return holder;
}

/** A call may have waited for an election, or for a frozen node. It is then repeated, so that this time does not shorten the lease. */
async function firstRenewal(
  source: LeaseSource,
  lease: LeaseId,
  options: StateCallOptions,
): Promise<Renewal> {
  const { clock } = source;
  const { signal, deadlineMs = source.deadlineMs } = options;
  let renewal = await timed(source, () => source.renew(lease, options));
  if (elapsedMs(renewal.sent, clock) <= renewal.ttlMs * STEP_SHARE) return renewal;
  const endMs = renewal.sent.steadyMs + deadlineMs;
  while (clock.nowMs() < endMs) {
    const rest = { signal, deadlineMs: Math.max(1, endMs - clock.nowMs()) };
    try {
      renewal = await timed(source, () => source.renew(lease, rest));
    } catch (error) {
      // The holder keeps trying by itself while the earlier renewal lasts.
      const isOutage = error instanceof RaftNodeError && error.code !== "aborted";
      if (!isOutage || reliableMs(renewal, clock) <= 0) throw error;
    }
    if (reliableMs(renewal, clock) > 0) break;
  }
  if (reliableMs(renewal, clock) > 0) return renewal;
  const problem = `${describeLease(source.table, lease)} was not renewed in time: raise its TTL or deadlineMs`;
  throw new RaftNodeError("deadlineExceeded", problem, { outcome: "notApplied" });
}

async function timed({ clock }: LeaseSource, renew: () => Promise<number>): Promise<Renewal> {
  const sent = readClocks(clock);
  return { sent, ttlMs: await renew() };
}

function lossError(subject: string, why: string, cause: unknown): RaftNodeError {
  const problem = cause instanceof CommandRejected ? why : `${subject} is no longer held: ${why}`;
  return new RaftNodeError("aborted", problem, { cause, outcome: "notApplied" });
}

/** @throws RaftNodeError `invalidArgument` */
function checked(
  options: StateCallOptions = {},
  names: readonly string[] = ["deadlineMs", "signal"],
  owner = "a lease's call",
): StateCallOptions {
  if (!isObject(options))
    throw invalid(`the options of ${owner} must be an object, but are ${shown(options)}`);
  requireKnownOptions(options, { names, owner }, invalid);
  return options;
}

type Release = (options: StateCallOptions | undefined) => Promise<void>;

class Lease implements HeldLease {
  readonly #holder: LeaseHolder;
  readonly #release: Release;

  constructor(holder: LeaseHolder, release: Release) {
    this.#holder = holder;
    this.#release = release;
    // Private fields throw behind a proxy, and Vue makes none for a frozen object.
    Object.freeze(this);
  }

  get signal(): AbortSignal {
    return this.#holder.signal;
  }

  get remainingMs(): number {
    return this.#holder.remainingMs;
  }

  async release(options?: StateCallOptions): Promise<void> {
    this.#holder.lose("its holder has released it");
    await this.#release(options);
  }

  abandon(): void {
    this.#holder.lose("its holder has stopped renewing it");
  }

  /** A holder whose signal has aborted may want to hold the same lease again. If the release fails, the lease is left to expire. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (!this.signal.aborted) await this.release().catch(() => {});
  }
}

interface Waiting {
  readonly lease: LeaseId;
  readonly deadlineMs: number;
  readonly signal: AbortSignal;
  readonly resolve: (ttlMs: Promise<number>) => void;
}

/** Gathers the periodic renewals of one table, so that a program with thousands of leases sends few requests. */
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
