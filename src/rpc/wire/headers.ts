// The headers that the call pipeline itself reads or sets.

/**
 * Tells a client that its call was refused before the handler ran, so that any method may be retried. Its value is the path of
 * the method, so the mark means nothing if a handler passes on the error of another call.
 */
export const NOT_STARTED_HEADER = "raft-not-started";

/**
 * Holds words, which the guard checks: the folder records that the caller knows or `-`, the URI-encoded cluster id, and then any of
 * `PINNED` and `RECOVERED_AT`.
 */
export const EXPECTED_CLUSTER_HEADER = "raft-expected-cluster";

/** The caller accepts no other cluster id, even from a node that has one of the expected folders. */
export const PINNED = "pinned";

/** Is followed by the time of the last recovery that the caller knows of, or 0. A node that knows of a later one rejects the call. */
export const RECOVERED_AT = "recovered-at=";

/**
 * Is sent with the responses of an application's services once their group has been restored or recovered. It holds the term of the
 * group's last jump in decimal, or `JUMP_PENDING`.
 */
export const JUMP_HEADER = "raft-jump";

/** The group has been restored or recovered, and has yet to jump. */
export const JUMP_PENDING = "pending";

/** Names the group of a call, in decimal. Without it, the call is for group 0. */
export const GROUP_HEADER = "raft-group";

/** With the value `no`, nginx passes a response on as it arrives. By default, it holds the messages of a stream until it has 4 KiB. */
export const PROXY_BUFFERING_HEADER = "x-accel-buffering";
