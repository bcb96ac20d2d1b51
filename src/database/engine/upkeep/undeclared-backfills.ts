// Warns of backfills that have begun and not ended, if this release does not declare them. Its handlers probably expect their results.

import { delay } from "../../../util/delay.js";
import type { UpkeepParts } from "./upkeep.js";

const RETRY_MS = 1_000;

/** @param catchUp resolves when this node has applied all committed entries */
export function warnOfUndeclaredBackfills(parts: UpkeepParts, catchUp: () => Promise<void>): void {
  const { database, clock, logger, stopped } = parts;
  const reported = new Set<string>();
  const unreported = () =>
    database.catalog.backfills.filter(
      ({ name, isComplete }) => !isComplete && !database.schema.backfills.has(name) && !reported.has(name),
    );
  const report = (): void => {
    for (const { name, table, cursor } of unreported()) {
      reported.add(name);
      logger.warn(
        { backfill: name, table, rows: cursor.rows, needsAction: true },
        `the backfill ${name} is unfinished, and this release does not declare it, so it has not visited all rows of table ${table}. ` +
          "Deploy a release that declares it. If it is no longer needed, give it an empty `apply`",
      );
    }
  };
  let isChecking = false;
  const check = async (): Promise<void> => {
    if (isChecking) return;
    isChecking = true;
    // A node that replays its log passes through states in which a complete backfill is unfinished.
    while (!stopped.aborted && unreported().length > 0)
      await catchUp().then(report, () => delay(clock, RETRY_MS, stopped));
    isChecking = false;
  };
  // The database calls its listeners in the middle of applying entries.
  const wake = (): void => {
    if (unreported().length > 0) clock.soon(() => void check());
  };
  stopped.addEventListener("abort", database.watch(wake));
  wake();
}
