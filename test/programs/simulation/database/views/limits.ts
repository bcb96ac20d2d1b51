// Replaces the limits of views, so that a few small rows take several slices, and a slow reader exceeds its backlog.

export const UPDATE_BYTES = 400;
export const UPDATE_CHANGES = 4;
export const READ_AHEAD_RECORDS = 2;
export const MAX_BACKLOG_BYTES = 12_000;
export const BACKLOG_CHECK_BYTES = 1_000;
