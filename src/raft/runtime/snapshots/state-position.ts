// Decides what a start must do to bring a replica's state within its log. `doctor` asks the same of a stopped node. Pure.

import type { Snapshot } from "../../../gen/eraftpb_pb.js";
import type { LogIndex } from "../../core/types.js";
import { BOOTSTRAP_INDEX } from "../membership/membership.js";
import { isBootstrap } from "./snapshot-bodies.js";

export interface ReplicaPositions {
  readonly appliedIndex: LogIndex;
  /** The index before the log's first entry. */
  readonly boundary: LogIndex;
  readonly lastIndex: LogIndex;
  /** The index of the newest snapshot, or 0 if there is none. */
  readonly snapshotIndex: LogIndex;
  /** The snapshot that last replaced the log. */
  readonly installedSnapshot: Snapshot | undefined;
}

/**
 * - `withinLog`: there is nothing to do.
 * - `beforeSnapshot`: the state is behind the log, and the snapshot closes the gap.
 * - `beforeBootstrap`: the state lacks only the bootstrap, which had no initial state.
 * - `lost`: the state is behind the log, and only another member can close the gap.
 * - `restored`: the state is ahead of the log, because a snapshot was restored just before a crash.
 * - `beyondLog`: the state is ahead of the log, and nothing explains it.
 */
export type StatePosition =
  "withinLog" | "beforeSnapshot" | "beforeBootstrap" | "lost" | "restored" | "beyondLog";

export function statePosition(positions: ReplicaPositions): StatePosition {
  const { appliedIndex, boundary, lastIndex, snapshotIndex, installedSnapshot } = positions;
  if (appliedIndex > lastIndex) return snapshotIndex >= appliedIndex ? "restored" : "beyondLog";
  if (appliedIndex >= boundary) return "withinLog";
  if (snapshotIndex >= boundary) return "beforeSnapshot";
  // An initial state is needed even while the log is complete.
  const startedBlank = installedSnapshot === undefined || isBootstrap(installedSnapshot);
  return boundary === BOOTSTRAP_INDEX && startedBlank ? "beforeBootstrap" : "lost";
}
