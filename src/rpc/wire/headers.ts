// The mark by which a node tells a client that it refused a call before the handler ran, so that any method may be retried.

/** Its value is the path of the method, so the mark means nothing if a handler passes on the error of another call. */
export const NOT_STARTED_HEADER = "raft-not-started";
