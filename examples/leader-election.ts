// Leader election: many processes call `leadWhenElected`, and one at a time does the work.

import { type Lock, type PlacementClient, PlacementError } from "raft-node/client";

/** Errors that are worth a retry: the cluster did not respond, possibly for so long that the candidate's lease expired. */
const SILENCE = new Set(["leaseLost", "noLeader", "unreachable", "connectionLost", "deadlineExceeded"]);
const PAUSE_MS = 1_000;

/**
 * Waits to be elected, calls `lead`, and campaigns again when leadership is lost, until `signal` is aborted.
 * @param lead must return soon after its signal is aborted, because another process then takes over. Put writes that only one
 *   leader may make into a transaction that compares `leadership.held`.
 */
export async function leadWhenElected(
  client: PlacementClient,
  election: string,
  candidate: string,
  lead: (signal: AbortSignal, leadership: Lock) => Promise<void>,
  signal: AbortSignal,
): Promise<void> {
  while (!signal.aborted) {
    const leadership = await client
      .campaign(election, candidate, { signal })
      .catch(async (error: unknown) => {
        if (signal.aborted) return undefined;
        if (!(error instanceof PlacementError && SILENCE.has(error.reason))) throw error;
        await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
        return undefined;
      });
    if (leadership === undefined) continue;
    try {
      await lead(AbortSignal.any([signal, leadership.signal]), leadership);
    } finally {
      // If the release fails, another process takes over when the lease expires.
      await leadership.release().catch(() => undefined);
    }
  }
}
