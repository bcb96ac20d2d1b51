// What the node's own services need of a replica, beyond its typed API.

import type { BatchSender } from "../engine/operator/batch-sender.js";
import type { LeaseSource } from "../protocol/leases/lease-source.js";
import type { QueryCall } from "./run-query.js";
import type { ViewStreams } from "./view-streams.js";

export interface ReplicaHandle {
  /** Maps each query function to a variant that returns the stored form of the result. An application's wrapper has none. */
  readonly textQueries: ReadonlyMap<QueryCall, QueryCall<string>>;
  /** Only a database has it. */
  readonly batches?: BatchSender | undefined;
  /** Only a database with views has it. */
  readonly views?: ViewStreams | undefined;
  /** Only a database with leases has it. */
  readonly leases?: ReadonlyMap<string, LeaseSource> | undefined;
}
