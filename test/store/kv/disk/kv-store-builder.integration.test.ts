// Builds a store from a snapshot body in batches. The store is unusable until it is complete.

import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { encodeGrantLease } from "../../../../src/store/kv/commands/kv-command.js";
import { KvStore } from "../../../../src/store/kv/disk/kv-store.js";
import { fillFromSnapshot } from "../../../../src/store/kv/disk/kv-store-builder.js";
import { KvStateMachine } from "../../../../src/store/kv/kv-state-machine.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { applyAll, inChunks, setCommand, snapshotBytes } from "../support.js";

test("writes a body in batches of about 1 MiB, with the state in the last one", async () => {
  const source = await KvStateMachine.open({ dir: temporaryFolder() });
  onTestFinished(() => source.close());
  const sets = [2n, 3n, 4n, 5n, 6n].map((index) => setCommand(index, `k${index}`, "x".repeat(600_000)));
  await applyAll(source, [{ index: 1n, term: 1n, data: encodeGrantLease(1n, 1_000) }, ...sets]);
  const store = await KvStore.create(join(temporaryFolder(), "state.mdb"));
  onTestFinished(() => store.close());
  const steps: string[] = [];
  const write = store.write.bind(store);
  vi.spyOn(store, "write").mockImplementation(async (rows, state) => {
    const [leases, keys] = ["about", "records"].map(
      (name) => rows.filter(({ table }) => table === name).length,
    );
    steps.push(`${leases} leases and ${keys} keys as of ${state.appliedIndex}`);
    await write(rows, state);
    steps.push("written");
  });
  await fillFromSnapshot(store, 6n, inChunks(await snapshotBytes(source), 65_536));
  expect(steps).toEqual([
    "1 leases and 2 keys as of 0",
    "written",
    "0 leases and 2 keys as of 0",
    "written",
    "0 leases and 1 keys as of 6",
    "written",
  ]);
});
