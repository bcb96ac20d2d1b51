// Saves a state in memory when its node stops, so that the next start applies no command again.

import type { Clock } from "../../../util/clock.js";
import { endsWithin } from "../../../util/delay.js";
import { TaskQueue } from "../../../util/task-queue.js";
import type { NodeContext } from "../node-context.js";
import type { Snapshotting } from "./snapshotting.js";

/** Small snapshots mostly wait for the disk, but each needs a file descriptor and buffers. */
const MAX_CONCURRENT_SAVES = 16;
/** How long a cancelled snapshot may take to remove its file. */
const CANCEL_MS = 1_000;

/** The groups of a process share a clock. */
const queues = new WeakMap<Clock, TaskQueue>();

export interface FinalSnapshotContext extends Pick<NodeContext, "clock" | "logger"> {
  readonly isQuarantined: boolean;
  /** The first failure of the state machine, also after the node has halted. The state may be half changed. */
  readonly stateFailure: Error | undefined;
  readonly snapshotting: Pick<Snapshotting, "hasUnsavedCommands" | "takeFinal">;
}

/** Call it once the node has halted. It never rejects, because the log still has the commands. */
export async function saveFinalSnapshot(context: FinalSnapshotContext, timeoutMs: number): Promise<void> {
  const { clock, logger, snapshotting } = context;
  if (context.isQuarantined || !snapshotting.hasUnsavedCommands) return;
  const untilMs = clock.nowMs() + timeoutMs;
  const requireWanted = (): void => {
    if (context.stateFailure !== undefined) throw context.stateFailure;
    if (clock.nowMs() >= untilMs) throw new Error(`the snapshot was not complete within ${timeoutMs} ms`);
  };
  const queue = queues.get(clock) ?? new TaskQueue(MAX_CONCURRENT_SAVES);
  queues.set(clock, queue);
  const saving = queue.add(() => snapshotting.takeFinal(requireWanted));
  try {
    if (!(await endsWithin(clock, timeoutMs + CANCEL_MS, saving))) requireWanted();
  } catch (error) {
    logger.warn(
      { error, needsAction: true },
      "the state was not saved before the stop: the next start applies recent commands again, so keep their handlers unchanged",
    );
  }
}
