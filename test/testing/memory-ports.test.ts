// The in-memory log and snapshot store pass the same contracts as the ones on disk.

import { describe, expect, test } from "vitest";
import { newNormalEntry } from "../../src/raft/core/messages.js";
import {
  type DurableLogUnderTest,
  durableLogContract,
  MemoryLog,
  MemorySnapshots,
  type SnapshotStoreUnderTest,
  snapshotStoreContract,
} from "../../src/testing.js";

describe("MemoryLog", () => {
  const opened = (log: MemoryLog): DurableLogUnderTest => ({
    log,
    reopen: async () => {
      await log.close();
      return opened(new MemoryLog({ recoverFrom: log }));
    },
  });
  for (const { name, run } of durableLogContract(async () => opened(new MemoryLog()))) test(name, run);

  test("a crash loses the writes that were not durable", () => {
    const log = new MemoryLog({ members: [{ id: 1n, address: "one:7001" }] });
    log.held = true;
    for (const index of [2n, 3n]) {
      const entries = [newNormalEntry(1n, index)];
      void log.append({ snapshot: undefined, entries, hardState: undefined, mustSync: true });
    }
    log.release(1);
    expect(log.storage.lastIndex()).toBe(3n);
    expect(new MemoryLog({ recoverFrom: log }).storage.lastIndex()).toBe(2n);
  });
});

describe("MemorySnapshots", () => {
  const opened = (store: MemorySnapshots): SnapshotStoreUnderTest => ({
    store,
    reopen: async () => opened(store),
  });
  for (const { name, run } of snapshotStoreContract(async () => opened(new MemorySnapshots())))
    test(name, run);

  test("the contract accepts a store whose latest snapshot has its data in a Buffer", async () => {
    class WithBuffers extends MemorySnapshots {
      override latest(): ReturnType<MemorySnapshots["latest"]> {
        const snapshot = super.latest();
        return snapshot && { ...snapshot, data: Buffer.from(snapshot.data) };
      }
    }
    for (const { run } of snapshotStoreContract(async () => opened(new WithBuffers())))
      await expect(run()).resolves.toBeUndefined();
  });
});
