// A large range cannot be deleted in one command, and no fixed number of rows suits both small and large ones. A batch therefore
// measures its deletions, and ends before it would hold up the leader or make its command fail.

import { Lane } from "../../util/lane.js";
import { Cost } from "../handlers/budget.js";
import { sizeOfChange } from "../ledger/writes-entry.js";
import type { StateRecord } from "../records.js";
import { stepsToRead } from "../tables/table.js";
import type { Transaction } from "./transaction.js";
import { MAX_BATCH_BYTES, MAX_BATCH_ROWS } from "./upkeep/batch.js";

/** The time slice applies only after this many rows, so that a pause of the process does not split a small range. */
const UNTIMED_ROWS = 100;
/** Bounds the time for those rows if they are large. */
const MAX_READ_LENGTH = 2 * 1024 * 1024;

/** Deletes the first rows, at least one unless `limit` is 0, and returns their number. */
export function deleteBatch(transaction: Transaction, rows: Iterable<StateRecord>, limit: number): number {
  // A test should meet the shortest batch that a real node's time slice can cause.
  const endsEarly = transaction.clock.isStopped;
  const maxRows = Math.min(Math.floor(limit), endsEarly ? UNTIMED_ROWS : MAX_BATCH_ROWS);
  if (maxRows === 0) return 0;
  const maxBytes = Math.min(transaction.bytesLeft(), MAX_BATCH_BYTES);
  const budget = transaction.budget();
  const isOver = Lane.of(transaction.clock, "background").slice();
  let deleted = 0;
  let entryBytes = 0;
  let readLength = 0;
  let spentSteps = 0;
  let spentBytes = 0;
  for (const [key, text] of rows) {
    const steps = stepsToRead(text);
    const bytes = Cost.change + key.length + text.length;
    readLength += text.length;
    spentSteps += steps;
    spentBytes += bytes;
    // The batch leaves as much of the budget as it spends, because the handler continues after it.
    const fits = readLength <= MAX_READ_LENGTH && budget.allows(spentSteps + steps, spentBytes + bytes);
    if (deleted > 0 && !fits) break;
    budget.work(steps);
    budget.allocate(bytes);
    const { savepoint } = transaction;
    transaction.set(key, undefined, text, undefined);
    for (const write of transaction.writesSince(savepoint))
      entryBytes += sizeOfChange(write.key, write.value);
    if (deleted > 0 && entryBytes > maxBytes) {
      transaction.rollBack(savepoint);
      break;
    }
    deleted += 1;
    if (deleted === maxRows || (deleted >= UNTIMED_ROWS && isOver())) break;
  }
  return deleted;
}
