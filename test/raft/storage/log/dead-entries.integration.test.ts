// The deletion of dead entries keeps pace with a writer that is never idle. Uses real LMDB.

import { expect, test } from "vitest";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { entriesOf, MEMBERS, openGroup, openGroups, openLog, writeOf } from "../support.js";

const ROUNDS = 12;
const ENTRIES_PER_ROUND = 1_000;
/** The shared log starts to delete once 1 MiB is dead, which one round of these entries nearly reaches. */
const ENTRY_BYTES = 800;

async function ownLog() {
  const log = await openLog(temporaryFolder(), { bootstrap: MEMBERS });
  return { file: log, logs: [log] };
}

async function sharedLog() {
  const file = await openGroups(temporaryFolder());
  return { file, logs: await Promise.all([1n, 2n, 3n, 4n].map((id) => openGroup(file, id))) };
}

test.each([
  ["the log of one group", ownLog],
  ["the shared log of many groups", sharedLog],
])("large batches leave no growing backlog of dead entries in %s", async (_, open) => {
  const { file, logs } = await open();
  const perLog = ENTRIES_PER_ROUND / logs.length;
  const compactions: Promise<void>[] = [];
  let mostDead = 0;
  for (let first = 2; first < ROUNDS * perLog; first += perLog) {
    const last = first + perLog - 1;
    await Promise.all(logs.map((log) => log.append(writeOf(entriesOf(first, last, 1, ENTRY_BYTES), last))));
    mostDead = Math.max(mostDead, file.stats().garbageKeys);
    compactions.push(...logs.map((log) => log.compact(BigInt(last))));
  }
  await Promise.all(compactions);
  expect(mostDead).toBeLessThanOrEqual(3 * ENTRIES_PER_ROUND);
});
