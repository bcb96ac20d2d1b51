// The headers that the call pipeline itself reads or sets.

/**
 * Tells a client that its call was refused before the handler ran, so that any method may be retried. Its value is the path of
 * the method, so the mark means nothing if a handler passes on the error of another call.
 */
export const NOT_STARTED_HEADER = "raft-not-started";

/**
 * Holds up to three words, which the guard checks: the folder records that the caller knows or `-`, the URI-encoded cluster id, and
 * `PINNED`.
 */
export const EXPECTED_CLUSTER_HEADER = "raft-expected-cluster";

/** The caller accepts no other cluster id, even from a node that has one of the expected folders. */
export const PINNED = "pinned";
