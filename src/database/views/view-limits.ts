// The sizes of a view's updates and of its backlog. The project's simulator replaces them with small ones.

/** An update ends with the row that exceeds this size. */
export const UPDATE_BYTES = 64 * 1024;
/** Changes of the same row are merged, so the size of an update does not bound its work. */
export const UPDATE_CHANGES = 16_384;
export const READ_AHEAD_RECORDS = 128;

/** A reader loads again before its oldest unread change is this far back. Readers share changes, so it bounds their total too. */
export const MAX_BACKLOG_BYTES = 64 * 1024 * 1024;
/** Checking every reader for every write would make a write cost the views that it does not touch. */
export const BACKLOG_CHECK_BYTES = 1024 * 1024;
