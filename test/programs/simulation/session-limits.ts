// Replaces the session limits of src/store/kv/kv-limits.ts with tiny ones, so that clients often find their sessions or
// results evicted.

export * from "../../../src/store/kv/kv-limits.js";
export const MAX_SESSIONS = 2;
export const MAX_SESSION_IDLE_ENTRIES = 200;
export const MAX_SESSION_RESULTS = 4;
