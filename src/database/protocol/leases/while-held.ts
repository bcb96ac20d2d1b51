// `whileHeld`: runs work while a lease is valid, and holds the lease again after each lapse.

import { CommandRejected } from "../../../protocol/command-rejected.js";
import type { LeaseHolder } from "../../../protocol/lease-holder.js";
import type { StateCallOptions } from "../../../raft/routing/local-client.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { REASONS } from "../../../raft/runtime/outcomes.js";
import { abortedWith } from "../../../util/aborted-with.js";
import { delay } from "../../../util/delay.js";
import { describeLease, type LeaseId } from "./lease-id.js";
import type { LeaseSource } from "./lease-source.js";
import type { LeaseRun } from "./lease-types.js";

export interface HeldTask {
  readonly source: LeaseSource;
  readonly lease: LeaseId;
  readonly hold: (options: StateCallOptions) => Promise<LeaseHolder>;
  readonly work: (lease: LeaseRun) => unknown;
  readonly stop: AbortSignal | undefined;
}

/** The result of the run that ends the call. */
type Outcome = PromiseSettledResult<unknown>;

const RETRY_MS = 1_000;
/** Limits a release, and each attempt to hold, so that even a client without a deadline warns of an outage. */
const MAX_CALL_MS = 10_000;

export async function whileHeld(task: HeldTask): Promise<void> {
  let outcome: Outcome | undefined;
  while (outcome === undefined) {
    const holder = await holdThroughOutage(task);
    if (holder === undefined) break;
    outcome = await runUntilLapse(task, holder);
  }
  await task.source
    .release(task.lease, { deadlineMs: MAX_CALL_MS })
    .catch((error: unknown) => warn(task, "whileHeld leaves its lease to expire", error));
  if (outcome?.status === "rejected") throw outcome.reason;
}

/** Returns undefined once `stop` has aborted. @throws the final errors of `hold` */
async function holdThroughOutage(task: HeldTask): Promise<LeaseHolder | undefined> {
  const { source, lease, stop } = task;
  const waiting = abortedWith(stop, source.stopped);
  const { signal } = waiting;
  try {
    for (let attempt = 0; !signal.aborted; attempt += 1) {
      const nextMs = source.clock.nowMs() + RETRY_MS;
      try {
        return await task.hold({ signal, deadlineMs: Math.min(source.deadlineMs, MAX_CALL_MS) });
      } catch (error) {
        if (signal.aborted) break;
        if (!isOutage(error, source) && source.isAbsence?.(error) !== true) throw error;
        if (attempt === 0) warn(task, "whileHeld cannot renew its lease, and keeps trying", error);
      }
      // An attempt that took long needs no pause, which could cost a short lease under a new leader.
      await delay(source.clock, nextMs - source.clock.nowMs(), signal);
    }
  } finally {
    waiting.abort();
  }
  if (stop?.aborted === true) return undefined;
  const problem = `${describeLease(source.table, lease)} is not held: its client or node has stopped`;
  throw new RaftNodeError("nodeStopped", problem, { cause: source.stopped.reason, outcome: "notApplied" });
}

/** Returns undefined after a lapse or a stop. @throws CommandRejected `notFound` if a renewal has found the lease ended before that */
async function runUntilLapse(task: HeldTask, holder: LeaseHolder): Promise<Outcome | undefined> {
  const active = abortedWith(task.stop, holder.signal);
  const { signal } = active;
  try {
    while (holder.remainingMsOrLapse() > 0 && !signal.aborted) {
      const outcome = await runOnce(task, holder, signal);
      if (outcome !== undefined) return outcome;
      await delay(task.source.clock, RETRY_MS, signal);
    }
    const { reason } = holder.signal;
    if (signal.reason === reason && reason.cause instanceof CommandRejected) throw reason.cause;
    return undefined;
  } finally {
    holder.lose("its work has ended");
    active.abort();
  }
}

/** Returns undefined if the run was aborted, or has failed because of an outage. */
async function runOnce(
  task: HeldTask,
  holder: LeaseHolder,
  active: AbortSignal,
): Promise<Outcome | undefined> {
  const { work } = task;
  const run = abortedWith(active);
  let hasEnded = false;
  const lease: LeaseRun = Object.freeze({
    signal: run.signal,
    get remainingMs(): number {
      return hasEnded ? 0 : holder.remainingMsOrLapse();
    },
  });
  try {
    const value = await work(lease);
    return active.aborted ? undefined : { status: "fulfilled", value };
  } catch (error) {
    if (!active.aborted && !isOutage(error, task.source)) return { status: "rejected", reason: error };
    if (!active.aborted) warn(task, "the work of whileHeld has failed, and will run again", error);
    else if (!isAbort(error, active, task.source))
      warn(task, "the work of whileHeld has failed after its signal aborted", error);
    return undefined;
  } finally {
    hasEnded = true;
    run.abort(new RaftNodeError("aborted", "the work of whileHeld has ended", { outcome: "notApplied" }));
  }
}

function isOutage(error: unknown, source: LeaseSource): boolean {
  if (!(error instanceof RaftNodeError)) return source.isOutage?.(error) === true;
  return error.code !== "aborted" && REASONS[error.code]?.retry !== "never";
}

/** Whether an error only reports the abort. Libraries throw the signal's reason, wrap it, or throw an `AbortError`. */
function isAbort(error: unknown, { reason }: AbortSignal, { stopped }: LeaseSource): boolean {
  if (error instanceof RaftNodeError)
    return error.code === "aborted" || (error.code === "nodeStopped" && stopped.aborted) || error === reason;
  const { name, cause } = Object(error);
  return error === reason || cause === reason || name === "AbortError";
}

function warn({ source, lease }: HeldTask, message: string, error: unknown): void {
  source.warn(message, describeLease(source.table, lease), error);
}
