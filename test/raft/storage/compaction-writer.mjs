// Compacts the file shared by groups 0 and 1 while appending the same entries to both: `node compaction-writer.mjs FOLDER`.
// Prints "acked N" when entry N is durable, and "begins" and "ends" around the compaction. Meanwhile, both logs drop their first
// entries and have a suffix replaced: entries from 701 on have term 2.

import { writeSync } from "node:fs";
import { newHardState, newNormalEntry } from "../../../dist/raft/core/messages.js";
import { GroupLogs } from "../../../dist/raft/storage/group-logs.js";

const [, , dir] = process.argv;
const print = (line) => writeSync(1, `${line}\n`);
const logs = await GroupLogs.open({
  dir,
  clusterId: "test-cluster",
  nodeId: 1n,
  compactFileBytes: Number.POSITIVE_INFINITY,
});
const snapshots = { latest: () => undefined };
const both = [await logs.openGroup(0n, { snapshots }), await logs.openGroup(1n, { snapshots })];
const compact = (index) => Promise.all(both.map((log) => log.compact(BigInt(index))));

const append = async (from, to, term, commit) => {
  const entries = [];
  for (let index = from; index <= to; index += 1) {
    entries.push(newNormalEntry(BigInt(term), BigInt(index), new Uint8Array(100).fill(index)));
  }
  const hardState = newHardState(BigInt(term), 0n, BigInt(commit));
  const write = { snapshot: undefined, entries, hardState, mustSync: true };
  await Promise.all(both.map((log) => log.append(write)));
  print(`acked ${to}`);
};

await append(1, 750, 1, 700);
await compact(100);
print("begins");
let compacting = true;
const compacted = logs.compactFile().finally(() => {
  compacting = false;
});
let last = 720;
await append(701, last, 2, 700);
for (let cut = 110; compacting; cut += 10) {
  await append(last + 1, last + 5, 2, 700);
  last += 5;
  if (cut < 600) await compact(cut);
}
if (!(await compacted)) throw new Error("the file was not compacted");
// This is the first entry that exists only in the new file, so it depends on the rename being durable.
await append(last + 1, last + 1, 2, last + 1);
print("ends");
await logs.close();
