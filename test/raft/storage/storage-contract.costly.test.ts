// Every storage meets the contract that the core and the runtime rely on. The same cases run against memory and against LMDB in
// real folders, where each is checked again after reopening. LMDB also runs without its cache, so that reads come from the disk.

import { describe, test } from "vitest";
import { MemoryStorage } from "../../../src/raft/core/log/memory-storage.js";
import { newHardState, newSnapshot } from "../../../src/raft/core/messages.js";
import { type DurableLogUnderTest, durableLogContract } from "../../../src/testing/durable-log-contract.js";
import { type StorageUnderTest, storageContract } from "../../../src/testing/storage-contract.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { openLog } from "./support.js";

describe("MemoryStorage", () => {
  for (const { name, run } of storageContract(async () => memory(new MemoryStorage()))) test(name, run);
});

describe.each([
  { name: "LmdbStorage", cacheBytes: undefined },
  { name: "LmdbStorage without a cache", cacheBytes: 0 },
])("$name", ({ cacheBytes }) => {
  const open = async (dir: string): Promise<DurableLogUnderTest> => {
    const log = await openLog(dir, { cacheBytes });
    return {
      log,
      reopen: async () => {
        await log.close();
        return open(dir);
      },
    };
  };
  for (const { name, run } of durableLogContract(async () => open(temporaryFolder()))) test(name, run);
});

function memory(storage: MemoryStorage): StorageUnderTest {
  return {
    storage,
    append: async (entries) => storage.append(entries),
    commitTo: async (index) => storage.setHardState(newHardState(1n, 0n, index)),
    compact: async (index) => storage.compact(index),
    applySnapshot: async (index, term, confState) =>
      storage.applySnapshot(newSnapshot(index, term, confState)),
  };
}
