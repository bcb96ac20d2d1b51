// Takes a state through writes, a migration, a checkpoint, a compaction and a restore: `node power-cut-writer.mjs FOLDER`. It prints
// "durable N" whenever the machine says so, and "serving" and "closing" around the time in which the main thread must not flush.

import { writeSync } from "node:fs";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { openLedger } from "./ledger.mjs";

const [, , dir] = process.argv;
// The other node's folder is outside the journaled one.
const [machine, other] = [openLedger(dir), openLedger(join(dirname(dir), "other-node"))];
const report = () => writeSync(1, `durable ${machine.durableIndex}\n`);

/** Index 21 allows the second format, and every other index adds a row. */
async function apply(target, count, bytes) {
  const commands = Array.from({ length: count }, (_, at) => {
    const index = target.appliedIndex + BigInt(at + 1);
    const data =
      index === 21n ? target.commandFormats.allow(2) : Buffer.from(JSON.stringify({ id: `${index}`, bytes }));
    return { index, term: 1n, data, now: 1e12, seed: new Uint8Array(16) };
  });
  await target.apply(commands, commands.at(-1).index);
  report();
}

async function untilDurable() {
  while (machine.durableIndex < machine.appliedIndex) await sleep(10);
  report();
}

async function* snapshotOf(source) {
  const chunks = [];
  const snapshot = await source.snapshot();
  await snapshot.write(async (chunk) => void chunks.push(chunk));
  snapshot.release();
  yield* chunks;
}

writeSync(2, "serving\n");
for (let batch = 0; batch < 10; batch += 1) await apply(machine, 3, 5_000);
await untilDurable();
for (let batch = 0; batch < 20; batch += 1) await apply(machine, 1, 1_000_000);
await untilDurable();
await apply(machine, 2, 10);
await machine.compactFile();
await apply(other, 100, 10);
await machine.restore(100n, snapshotOf(other));
report();
for (let batch = 0; batch < 5; batch += 1) await apply(machine, 2, 5_000);
await untilDurable();
await apply(machine, 2, 10);
writeSync(2, "closing\n");
await Promise.all([machine.close(), other.close()]);
report();
