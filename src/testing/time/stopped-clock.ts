// Real time would cut snapshots, restores and migrations into different slices in every run.

import { inMicrotask } from "../../util/microtask.js";
import type { WorkClock } from "../../util/work.js";

export const STOPPED_CLOCK: WorkClock = { isStopped: true, nowMs: () => 0, soon: inMicrotask };
