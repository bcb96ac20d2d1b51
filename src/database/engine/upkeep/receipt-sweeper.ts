// Removes the expired receipts that no new ones displace, as after a burst. Receipts age only with the times of commands, so the
// leader of an idle database sends a command every few minutes while it has many. A group with few receipts can sleep.

import { delay } from "../../../util/delay.js";
import { MAX_CLOCK_SKEW_MS } from "../../ledger/ledger.js";
import type { Database } from "../database.js";
import type { UpkeepParts } from "./upkeep.js";

/** A longer gap between two commands would not count in full. */
const INTERVAL_MS = MAX_CLOCK_SKEW_MS - 60_000;
const MIN_RECEIPTS = 1_000;

interface SweeperParts extends Pick<UpkeepParts, "node" | "clock" | "logger" | "send" | "stopped"> {
  readonly database: Pick<Database, "receipts" | "onReceipt">;
}

export function startReceiptSweeper({ database, node, clock, logger, send, stopped }: SweeperParts): void {
  let isRunning = false;
  const isLeader = (): boolean => node.leaderId === node.id && !stopped.aborted;

  /** Returns whether another sweep is needed. */
  const sweep = async (): Promise<boolean> => {
    const { receipts } = database;
    if (!isLeader() || receipts === undefined || receipts.count(MIN_RECEIPTS) < MIN_RECEIPTS) return false;
    do await send({ name: "(receipts)", input: {} });
    while (isLeader() && receipts.hasExpired);
    return true;
  };

  const run = async (): Promise<void> => {
    while (isRunning) {
      await delay(clock, INTERVAL_MS, stopped);
      isRunning = await sweep().catch((error: unknown) => {
        // Elections, overload and a failed state are reported elsewhere.
        logger.debug({ error }, "the expired receipts were not removed");
        return true;
      });
    }
  };

  const wake = (): void => {
    if (isRunning || !isLeader()) return;
    isRunning = true;
    void run();
  };
  database.onReceipt = wake;
  stopped.addEventListener("abort", node.on("leader", wake));
  wake();
}
