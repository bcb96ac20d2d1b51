// Distributed cron: every process calls `runIfDue` every few seconds, and only one of them runs the job in each period.

import type { PlacementClient } from "raft-node/client";

/**
 * Runs the job if it is due, and returns whether it ran here. If this process dies during the job, it is not retried until the
 * next period.
 */
export async function runIfDue(
  client: PlacementClient,
  job: string,
  periodMs: number,
  run: () => Promise<void>,
  nowMs = Date.now(),
): Promise<boolean> {
  const key = `cron/${job}`;
  const period = Math.floor(nowMs / periodMs);
  const last = await client.get(key);
  if (last !== undefined && Number(last.text) >= period) return false;
  // If several processes find the job due at the same time, only the first write succeeds.
  const { refused } = await client.set(key, period, { ifModRevision: last?.modRevision ?? 0n });
  if (refused) return false;
  await run();
  return true;
}
