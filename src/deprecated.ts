// The old names of renamed exports. Old names of options and methods stay in their types, marked with @deprecated.

import { DataLossDetected } from "./node/errors.js";
import type { CommandFormatMonitor } from "./services/command-formats.js";
import { SnapshotSpace, type SnapshotSpaceOptions } from "./storage/snapshots/snapshot-space.js";

/** @deprecated Use `CommandFormatMonitor`. */
export type FormatKeeper = CommandFormatMonitor;

/** @deprecated Use `DataLossDetected`. */
export const MemoryLost = DataLossDetected;
/** @deprecated Use `DataLossDetected`. */
export type MemoryLost = DataLossDetected;

/** @deprecated Use `SnapshotSpace`. */
export const SnapshotRoom = SnapshotSpace;
/** @deprecated Use `SnapshotSpace`. */
export type SnapshotRoom = SnapshotSpace;

/** @deprecated Use `SnapshotSpaceOptions`. */
export type SnapshotRoomOptions = SnapshotSpaceOptions;
