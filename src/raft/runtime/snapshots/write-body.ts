// Passes a pinned state to the sink of a snapshot store, so that the store never takes a part of it for the whole.

import { tryAsync } from "../../../util/try-async.js";
import type { SnapshotSink, StateMachineSnapshot } from "../ports.js";

/**
 * Rejects if the sink has refused a chunk. The state machine need not await each chunk, so it may not have noticed that.
 * @param onLateChunk is called for a chunk that arrives after `write` has resolved
 */
export async function writeBody(
  pinned: StateMachineSnapshot,
  sink: SnapshotSink,
  onLateChunk: () => void,
): Promise<void> {
  let allAccepted: Promise<unknown> = Promise.resolve();
  let hasResolved = false;
  await pinned.write((chunk) => {
    if (hasResolved) onLateChunk();
    const accepted = tryAsync(() => sink(chunk));
    allAccepted = Promise.all([allAccepted, accepted]).then(() => {});
    // A refusal is reported when `write` has resolved.
    allAccepted.catch(() => {});
    return accepted;
  });
  hasResolved = true;
  await allAccepted;
}
