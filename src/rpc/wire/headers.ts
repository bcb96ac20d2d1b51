// The headers that the call pipeline itself reads or sets.

/**
 * Tells a client that its call was refused before the handler ran, so that any method may be retried. Its value is the path of
 * the method, so the mark means nothing if a handler passes on the error of another call.
 */
export const NOT_STARTED_HEADER = "raft-not-started";

/** Holds the folder records that the caller knows or `-`, and optionally a space and the URI-encoded cluster id. The guard checks it. */
export const EXPECTED_CLUSTER_HEADER = "raft-expected-cluster";
