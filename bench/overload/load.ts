// Generates load. Waiting callers find the capacity; callers that send at a fixed rate, and do not wait, can exceed it.

import { setTimeout as sleep } from "node:timers/promises";
import { RaftNodeError } from "../../src/index.js";
import { median } from "../report.js";

export const DEADLINE_MS = 2_000;
const CAPACITY_MS = 3_000;
const PATIENT_MS = 30_000;
/** The figures leave out the onset of an overload. */
const ONSET_MS = 3 * DEADLINE_MS;
const STEP_MS = 2;
/** A caller that was held up does not catch up by more than this. */
const MAX_CATCH_UP_MS = 100;
const QUERIES_PER_SECOND = 10;
const CALM_SHARE = 0.1;
const CALM_MS = 2_000;

export type Outcome = "ok" | "refused" | "unknown";

/** Makes one call. It never rejects. */
export type Send = (deadlineMs: number) => Promise<Outcome>;

export interface Tally extends Record<Outcome, number> {
  /** The latency of the calls that succeeded, or 0 if none did. */
  medianMs: number;
}

export interface Overload {
  readonly perSecond: number;
  readonly capacity: number;
  readonly countedMs: number;
}

export interface WriteFigures {
  readonly during: Tally;
  /** The calls at a tenth of the capacity, from one deadline after the overload. */
  readonly after: Tally;
}

export function outcomeOf(call: Promise<unknown>): Promise<Outcome> {
  return call.then(
    () => "ok",
    (error: unknown) =>
      error instanceof RaftNodeError && error.outcome === "notApplied" ? "refused" : "unknown",
  );
}

/** Returns the calls per second that these callers complete, after a run that warms up the compiler. */
export async function capacityOf(send: Send, callers: number): Promise<number> {
  const measure = async (): Promise<number> => {
    const startedMs = performance.now();
    let completed = 0;
    const work = async (): Promise<void> => {
      while (performance.now() - startedMs < CAPACITY_MS)
        if ((await send(PATIENT_MS)) === "ok") completed += 1;
    };
    await Promise.all(Array.from({ length: callers }, work));
    return (1_000 * completed) / (performance.now() - startedMs);
  };
  await measure();
  return measure();
}

export async function overloadWith(
  send: Send,
  { perSecond, capacity, countedMs }: Overload,
): Promise<WriteFigures> {
  const during = await offer(send, perSecond, ONSET_MS, countedMs);
  return { during, after: await offer(send, CALM_SHARE * capacity, DEADLINE_MS, CALM_MS) };
}

export function queryDuring(send: Send, { countedMs }: Overload): Promise<Tally> {
  return offer(send, QUERIES_PER_SECOND, ONSET_MS, countedMs);
}

/** Counts the calls that end within `countedMs` after `skippedMs`. */
export async function offer(
  send: Send,
  perSecond: number,
  skippedMs: number,
  countedMs: number,
): Promise<Tally> {
  const counts = { ok: 0, refused: 0, unknown: 0 };
  const latencies: number[] = [];
  const startedMs = performance.now();
  const elapsedMs = (): number => performance.now() - startedMs;
  let sent = 0;
  for (let atMs = 0; atMs < skippedMs + countedMs; atMs = elapsedMs()) {
    const sentMs = atMs;
    const record = (outcome: Outcome): void => {
      const endedMs = elapsedMs();
      if (endedMs < skippedMs) return;
      counts[outcome] += 1;
      if (outcome === "ok") latencies.push(endedMs - sentMs);
    };
    sent = Math.max(sent, ((atMs - MAX_CATCH_UP_MS) * perSecond) / 1_000);
    for (; sent < (atMs * perSecond) / 1_000; sent += 1) void send(DEADLINE_MS).then(record);
    await sleep(STEP_MS);
  }
  return { ...counts, medianMs: counts.ok === 0 ? 0 : median(latencies) };
}
