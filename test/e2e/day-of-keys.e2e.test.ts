// The receipts of 40 keys a second, in processes with a small heap. `KEY_HOURS=24` runs it for a whole day.

import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { restoreBackup, saveBackup } from "../../src/admin/backup/backups.js";
import { MemoryStateMachine } from "../../src/index.js";
import { newNormalEntry } from "../../src/raft/core/messages.js";
import { Receipts } from "../../src/raft/runtime/receipts/receipts.js";
import { digestOf, tagOf } from "../../src/raft/runtime/receipts/tag.js";
import { SnapshotFiles } from "../../src/raft/storage/snapshots/snapshot-files.js";
import { logFolder } from "../../src/server/process/host-folder.js";
import { ManualClock } from "../../src/testing/manual-clock.js";
import { openGroups } from "../raft/storage/support.js";
import { addressesFor, quickOptions, startNode } from "../support/nodes.js";
import { startProcess } from "../support/processes.js";
import { smallHeap } from "../support/small-heap.js";
import { temporaryFolder } from "../support/temporary-folder.js";

const CHILD = fileURLToPath(new URL("day-of-keys-node.mjs", import.meta.url));
const INTERVAL_MS = 25;
const KEYS = (Number(process.env["KEY_HOURS"] ?? 0.125) * 3_600_000) / INTERVAL_MS;
/** Only the last keys are stored one by one, which leaves the same pages, but takes much longer. */
const SINGLE_KEYS = 100_000;
const KEYS_PER_FLUSH = 1_000;
const TIMEOUT_MS = 120_000 + KEYS / 2;
const CLUSTER_ID = "restored";

/** At this rate, each write of the log stores one receipt. Returns the bytes that the log has gained. */
async function storeReceipts(dataDir: string): Promise<number> {
  const logs = await openGroups(logFolder(dataDir), { clusterId: CLUSTER_ID });
  const { usedBytes } = logs.stats();
  const clock = new ManualClock();
  const snapshots = await SnapshotFiles.open(join(dataDir, "snapshots"));
  const receipts = new Receipts((await logs.openGroup(0n, { snapshots })).receiptStore(), clock);
  const command = Buffer.from("command");
  const request = digestOf(command);
  for (let index = 1; index <= KEYS; index += 1) {
    const entry = newNormalEntry(1n, BigInt(index), command);
    receipts.applied({ ...entry, context: tagOf(`key ${index}`, request, false) }, Buffer.from("first"));
    if (KEYS - index < SINGLE_KEYS) receipts.seal();
    clock.jump(INTERVAL_MS);
    if (index % KEYS_PER_FLUSH === 0) await receipts.save();
  }
  await logs.close();
  return logs.stats().usedBytes - usedBytes;
}

test(
  "rare keys take little of the log, and a start, a snapshot and a join with them fit into a heap of 256 MiB",
  async () => {
    const members = await addressesFor(2);
    const [first] = members;
    const folder = temporaryFolder();
    const stateMachine = () => new MemoryStateMachine({ apply: () => "", snapshot: () => "", restore() {} });
    const original = await startNode(first, { ...quickOptions([first]), stateMachine });
    await original.write("command");
    await saveBackup(original, join(folder, "backup"));
    await original.close();
    // The jump after a restore raises the index, which leaves room for the receipts below it.
    const dataDir = join(folder, "1");
    await restoreBackup(join(folder, "backup"), {
      id: 1,
      members: [first],
      clusterId: CLUSTER_ID,
      dataDir,
    });
    const restored = await startNode(first, {
      ...quickOptions([first]),
      clusterId: CLUSTER_ID,
      dataDir,
      stateMachine,
    });
    await restored.write("command", { deadlineMs: TIMEOUT_MS });
    await restored.close();

    const bytesPerKey = (await storeReceipts(dataDir)) / KEYS;
    console.log(`${KEYS} keys and their results take ${bytesPerKey.toFixed(1)} bytes each`);
    expect(bytesPerKey).toBeLessThan(70);

    const addresses = members.map(({ address }) => address);
    const nodes = members.map(({ id, address }) => {
      const options = {
        clusterId: CLUSTER_ID,
        dataDir: join(folder, `${id}`),
        advertise: address,
        addresses,
      };
      // The oldest keys of a day expire meanwhile.
      const argument = JSON.stringify({ options, minReceipts: 0.99 * KEYS, key: `key ${KEYS}` });
      return startProcess([...smallHeap(256), "--expose-gc", CHILD, argument]);
    });
    const lines = await Promise.all(nodes.map((node) => node.says(/retried: (.*);.*\n/, TIMEOUT_MS)));
    console.log(lines.map(([line]) => line).join(""));
    expect(lines.map(([, result]) => result)).toEqual(["first", "first"]);
  },
  TIMEOUT_MS,
);
