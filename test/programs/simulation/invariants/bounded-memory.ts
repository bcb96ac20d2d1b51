// A node's queues never exceed their limits.

import type { Invariant } from "../observation.js";

export const boundedMemory: Invariant = () => (observation) => {
  if (observation.type !== "status") return undefined;
  const { run, status, limits } = observation;
  const over: (readonly [string, number, number])[] = [
    ["pending proposals", status.pendingProposals, limits.maxPendingProposals],
    ["pending reads", status.pendingReads, limits.maxPendingReads],
    ["messages in its inbox", status.inboxMessages, Math.max(limits.inboxCapacityMessages, MAX_ENVELOPE)],
    // The limit doubles during a leadership transfer.
    ["Readys in flight", status.readysInFlight, 2 * limits.maxReadysInFlight],
  ];
  for (const [what, value, limit] of over) {
    if (value > limit) return `node ${run.id} has ${value} ${what}, but the limit is ${limit}`;
  }
  return undefined;
};

/** An empty inbox accepts one envelope of any size. */
const MAX_ENVELOPE = 1_024;
