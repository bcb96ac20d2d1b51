// Workers compete for one lock, each with its own lease. They hold it, read its key, and release it or let the lease expire.
// While a lease is valid, its key must exist and no other worker may hold the lock.

import type { PlacementClient } from "../../../src/store/client/client.js";
import type { Lock } from "../../../src/store/client/lock.js";
import { recordFailure } from "./register-client.js";
import type { WorkerContext } from "./workers.js";

const LOCK = "lock";
const TTL_MS = [2_000, 4_000] as const;

/** Tracks which worker believes that it holds the lock. */
export class LockBook {
  #holder: { readonly name: string; readonly lock: Lock } | undefined;

  /** @returns the name of another current holder, if any */
  enter(name: string, lock: Lock): string | undefined {
    const before = this.#holder;
    this.#holder = { name, lock };
    return before !== undefined && before.lock.lease.remainingMs > 0 ? before.name : undefined;
  }

  leave(lock: Lock): void {
    if (this.#holder?.lock === lock) this.#holder = undefined;
  }
}

export async function holdLocks(
  name: string,
  client: PlacementClient,
  book: LockBook,
  context: WorkerContext,
): Promise<void> {
  const { record, random, stop, pause } = context;
  while (!stop.aborted) {
    try {
      const lock = await client.lock(LOCK, { ttlMs: random.pick(TTL_MS), signal: stop });
      const other = lock.lease.remainingMs > 0 ? book.enter(name, lock) : undefined;
      if (other !== undefined)
        record.problem(`${name} got the lock by ${lock.key}, which ${other} still holds`);
      record.count("locks held");
      await useLock(client, lock, context);
      book.leave(lock);
      if (random.chance(0.7)) await lock.release();
      else lock.lease.abandon();
    } catch (error) {
      if (!stop.aborted) recordFailure(record, "lock", error);
    }
    await pause(random.between(5, 100));
  }
}

async function useLock(
  client: PlacementClient,
  lock: Lock,
  { record, random, stop, pause }: WorkerContext,
): Promise<void> {
  for (let checks = random.int(1, 20); checks > 0 && !lock.signal.aborted && !stop.aborted; checks -= 1) {
    try {
      const entry = await client.get(lock.key);
      if (entry === undefined && lock.lease.remainingMs > 0) {
        record.problem(`${lock.key} was deleted although its lease has ${lock.lease.remainingMs} ms left`);
      }
    } catch (error) {
      recordFailure(record, "lock", error);
    }
    await pause(random.between(10, 300));
  }
}
