// Finds the longest turn of the event loop. It counts CPU time, because the nodes of a benchmark compete for the cores.

import { existsSync, readFileSync } from "node:fs";
import { type PerformanceEntry, PerformanceObserver } from "node:perf_hooks";
import { setTimeout as sleep } from "node:timers/promises";

const THREAD_TIMES = "/proc/thread-self/schedstat";
const HAS_THREAD_TIMES = existsSync(THREAD_TIMES);
const INTERVAL_MS = 2;

export interface Turns {
  /** CPU time, without garbage collections. */
  readonly longestTurnMs: number;
  /** Wall-clock time. */
  readonly longestCollectionMs: number;
}

interface Turn {
  readonly startMs: number;
  readonly endMs: number;
  readonly cpuMs: number;
}

export function processCpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}

/** Outside Linux, this includes the other threads. */
function threadCpuMs(): number {
  return HAS_THREAD_TIMES ? Number.parseInt(readFileSync(THREAD_TIMES, "latin1"), 10) / 1e6 : processCpuMs();
}

/** Returns the function that ends the measurement. */
export function probeTurns(): () => Promise<Turns> {
  const turns: Turn[] = [];
  const collections: PerformanceEntry[] = [];
  const observer = new PerformanceObserver((list) => collections.push(...list.getEntries()));
  observer.observe({ entryTypes: ["gc"] });
  let last = { atMs: performance.now(), cpuMs: threadCpuMs() };
  const timer = setInterval(() => {
    const now = { atMs: performance.now(), cpuMs: threadCpuMs() };
    if (now.cpuMs - last.cpuMs > INTERVAL_MS)
      turns.push({ startMs: last.atMs, endMs: now.atMs, cpuMs: now.cpuMs - last.cpuMs });
    last = now;
  }, INTERVAL_MS);

  /** Node.js reports only the duration of a collection, so it is assumed to get the same share of a core as the rest of its turn. */
  function withoutCollections({ startMs, endMs, cpuMs }: Turn): number {
    const inside = collections.filter(({ startTime }) => startTime >= startMs && startTime < endMs);
    return cpuMs * (1 - inside.reduce((sum, { duration }) => sum + duration, 0) / (endMs - startMs));
  }

  return async () => {
    // The current turn and its collections are reported later.
    await sleep(10 * INTERVAL_MS);
    clearInterval(timer);
    collections.push(...observer.takeRecords());
    observer.disconnect();
    return {
      longestTurnMs: turns.reduce((most, turn) => Math.max(most, withoutCollections(turn)), 0),
      longestCollectionMs: collections.reduce((most, { duration }) => Math.max(most, duration), 0),
    };
  };
}
