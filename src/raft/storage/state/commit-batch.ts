// Commits one batch to the LMDB file of a state machine, and reports every failure as a StorageFault.

import type { RootDatabase } from "lmdb";
import type { Cancel, Clock } from "../../../util/clock.js";
import { messageOf } from "../../../util/thrown.js";
import { commitCause, type WrittenFile } from "../lmdb/written-file.js";
import { WriteWatchdog } from "../log/write-watchdog.js";
import { StorageFault } from "../storage-fault.js";
import { failUnlessAwaited } from "./stalled-writes.js";

const STALL_MS = 30_000;

/** The watchdog must not keep an idle process alive. */
const clock: Pick<Clock, "nowMs" | "after"> = {
  nowMs: () => performance.now(),
  after: (delayMs, run) => {
    const timer = setTimeout(run, delayMs).unref();
    return () => clearTimeout(timer);
  },
};

export interface BatchWriter {
  batch(change: () => void): Promise<boolean>;
  resetReadTxn(): void;
}

/**
 * Runs changes inside a transaction of lmdb's writer thread. A database must be created this way, because `openDB` alone flushes
 * on the event loop.
 */
export function inTransaction(root: Pick<RootDatabase, "transaction" | "resetReadTxn">): BatchWriter {
  return {
    batch: (change) => root.transaction(change).then(() => true),
    resetReadTxn: () => root.resetReadTxn(),
  };
}

/**
 * Resolves when the writes of `change` are on disk and visible to reads.
 * @throws StorageFault `writeFailed`, `writeStalled` or `unreachable`. The file must not be written again: LMDB would report later
 *   writes as successful, or never respond.
 */
export async function commitBatch(
  root: BatchWriter,
  written: Pick<WrittenFile, "commit" | "isWaitingForThread">,
  file: string,
  change: () => void,
  stallMs: number = STALL_MS,
): Promise<void> {
  const fault = (code: "writeFailed" | "writeStalled", problem: string, cause?: unknown): StorageFault => {
    const remedy =
      "free space or repair the disk, then start the node again: the log still holds what is missing here";
    return new StorageFault(code, { file, problem, remedy, cause });
  };
  let watchdog: WriteWatchdog | undefined;
  let cancelFailure: Cancel | undefined;
  await new Promise<void>((resolve, reject) => {
    const giveUp = (): void => reject(fault("writeStalled", `a write has not finished within ${stallMs} ms`));
    watchdog = new WriteWatchdog({
      clock,
      limitMs: stallMs,
      isWaitingForThread: () => written.isWaitingForThread,
      onStalled: () => {
        cancelFailure = failUnlessAwaited(file, giveUp);
      },
    });
    watchdog.begin();
    written
      .commit(file, () => root.batch(change))
      .then(
        (isAccepted) => (isAccepted ? resolve() : reject(fault("writeFailed", "LMDB refused a transaction"))),
        async (error: unknown) => {
          const cause = await commitCause(error, clock);
          reject(fault("writeFailed", `a write failed (${messageOf(cause)})`, cause));
        },
      );
  }).finally(() => {
    watchdog?.stop();
    cancelFailure?.();
  });
  // A read earlier in this turn of the event loop may have opened a transaction on the previous contents.
  root.resetReadTxn();
}
