// Calls one operation of the service from inside its process, as the handlers of its RPCs would.

import { setTimeout as sleep } from "node:timers/promises";
import { type Operation, randomBelow, type Service } from "./model.js";

export const NODES = 3;

export interface Load {
  readonly operation: Operation;
  /** The number of concurrent callers in each process. */
  readonly callers: number;
  /** The arguments are below this number. */
  readonly range: number;
  /** Calls with random arguments for this long. Without it, the processes together use each argument once. */
  readonly seconds?: number;
  /** Without `seconds`, the first argument. Default: 0. */
  readonly first?: number;
  /** The mean pause after a call. */
  readonly pauseMs?: number;
}

export type LoadCalls = {
  /** Responds with the duration of each call in milliseconds. */
  readonly load: { args: Load; response: number[] };
};

export async function runLoad(service: Service, nodeId: number, load: Load): Promise<number[]> {
  const { operation, callers, range, seconds, first = 0, pauseMs } = load;
  function* allArguments(): Generator<number> {
    if (seconds === undefined) for (let next = first + nodeId - 1; next < range; next += NODES) yield next;
    else
      for (const endMs = performance.now() + 1_000 * seconds; performance.now() < endMs;)
        yield randomBelow(range);
  }
  const durations: number[] = [];
  await inParallel(callers, allArguments(), async (argument) => {
    durations.push(await durationOf(() => service(operation, argument)));
    if (pauseMs !== undefined) await sleep(randomBelow(2 * pauseMs));
  });
  return durations;
}

export async function inParallel<T>(
  callers: number,
  items: IterableIterator<T>,
  call: (item: T) => Promise<unknown>,
): Promise<void> {
  await Promise.all(
    Array.from({ length: callers }, async () => {
      for (const item of items) await call(item);
    }),
  );
}

export async function durationOf(work: () => Promise<unknown>): Promise<number> {
  const startedMs = performance.now();
  await work();
  return performance.now() - startedMs;
}
