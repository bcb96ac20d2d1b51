// SnapshotFiles meets the SnapshotStore contract that is exported for embedders, on a real disk.

import { test } from "vitest";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import {
  type SnapshotStoreUnderTest,
  snapshotStoreContract,
} from "../../../../src/testing/snapshot-store-contract.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";

async function open(dir: string): Promise<SnapshotStoreUnderTest> {
  return { store: await SnapshotFiles.open(dir), reopen: () => open(dir) };
}

for (const { name, run } of snapshotStoreContract(async () => open(temporaryFolder()))) test(name, run);
