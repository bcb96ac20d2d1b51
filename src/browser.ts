// `raft-node/client` for browsers. Nothing that this file imports may need Node.js.

import { clusterTransport } from "./client/cluster/browser-transport.js";
import type { ClusterTransportOptions } from "./client/cluster/options.js";
import { type RemoteDatabase, remoteDatabase } from "./database/client/remote-database.js";
import type { TypedMachine } from "./database/protocol/typed/machine-types.js";

export { resumeStream } from "./client/cluster/resume-stream.js";
export type { RemoteChange, RemoteDatabase, RemoteViews } from "./database/client/remote-database.js";
export type {
  DatabaseLeaseTable,
  HeldLease,
  LeaseRun,
  LeaseTable,
  LeaseTables,
  WhileHeldOptions,
} from "./database/protocol/leases/lease-types.js";
export { viewStore } from "./database/protocol/views/live-view.js";
export type {
  View,
  ViewDifference,
  ViewFunction,
  ViewOptions,
  ViewSnapshot,
  ViewStore,
  ViewTable,
} from "./database/protocol/views/view-types.js";
export { ErrorDetail_Outcome } from "./gen/raftnode/common_pb.js";
export { ChangesCompacted, CommandFailed } from "./protocol/command-errors.js";
export { CommandRejected } from "./protocol/command-rejected.js";
export { errorDetail } from "./protocol/connect-errors.js";
export { rejectionOf } from "./protocol/rejections.js";
export { RaftNodeError } from "./raft/runtime/errors.js";
export { clusterTransport };

/** @throws TypeError for an invalid option */
export function connectDatabase<M extends TypedMachine, Expose = unknown>(
  options: ClusterTransportOptions,
): RemoteDatabase<M, Expose> {
  return remoteDatabase(clusterTransport(options), options);
}
