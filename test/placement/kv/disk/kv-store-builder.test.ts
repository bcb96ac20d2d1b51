// Builds a store from a snapshot body in batches. The store is unusable until it is complete.

import { readdirSync } from "node:fs";
import { expect, onTestFinished, test, vi } from "vitest";
import { encodeGrantLease } from "../../../../src/placement/kv/commands/kv-command.js";
import { KvStoreBuilder } from "../../../../src/placement/kv/disk/kv-store-builder.js";
import { KvStateMachine } from "../../../../src/placement/kv/kv-state-machine.js";
import { openFiles } from "../../../support/open-files.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { applyAll, inChunks, setCommand, snapshotBytes } from "../support.js";

test("writes a body in batches of about 1 MiB, with the state in the last one", async () => {
  const source = await KvStateMachine.open({ dir: temporaryFolder() });
  onTestFinished(() => source.close());
  const sets = [2n, 3n, 4n, 5n, 6n].map((index) => setCommand(index, `k${index}`, "x".repeat(600_000)));
  await applyAll(source, [{ index: 1n, term: 1n, data: encodeGrantLease(1n, 1_000) }, ...sets]);
  const builder = await KvStoreBuilder.begin(temporaryFolder());
  const steps: string[] = [];
  const write = builder.store.write.bind(builder.store);
  vi.spyOn(builder.store, "write").mockImplementation(async (rows, state) => {
    const [leases, keys] = ["about", "records"].map(
      (name) => rows.filter(({ table }) => table === name).length,
    );
    steps.push(`${leases} leases and ${keys} keys as of ${state.appliedIndex}`);
    await write(rows, state);
    steps.push("written");
  });
  await builder.fill(6n, inChunks(await snapshotBytes(source), 65_536));
  expect(steps).toEqual([
    "1 leases and 2 keys as of 0",
    "written",
    "0 leases and 2 keys as of 0",
    "written",
    "0 leases and 1 keys as of 6",
    "written",
  ]);
  expect(openFiles(builder.path)).toEqual([]);
});

test("discards an earlier attempt, and leaves nothing behind when abandoned", async () => {
  const dir = temporaryFolder();
  const earlier = await KvStoreBuilder.begin(dir);
  await earlier.store.write([], { ...earlier.store.readState(), appliedIndex: 9n });
  await earlier.store.close();
  const builder = await KvStoreBuilder.begin(dir);
  expect(builder.store.readState().appliedIndex).toBe(0n);
  await builder.abandon();
  expect([readdirSync(dir), openFiles(dir)]).toEqual([[], []]);
});
