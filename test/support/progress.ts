// Builds a peer's progress with defaults for the fields that a test does not care about.

import type { ProgressStatus } from "../../src/raft/core/status.js";

const DEFAULTS: ProgressStatus = {
  id: 2n,
  learner: false,
  matched: 0n,
  nextIdx: 1n,
  state: "Replicate",
  paused: false,
  recentActive: true,
  pendingSnapshot: 0n,
  pendingRequestSnapshot: 0n,
  inflightCount: 0,
  inflightBytes: 0,
  committedIndex: 0n,
  commitGroupId: 0n,
};

export function progressOf(peer: Partial<ProgressStatus>): ProgressStatus {
  return { ...DEFAULTS, ...peer };
}
