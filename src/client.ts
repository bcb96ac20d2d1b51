// `raft-node/client`: the exports for programs that only call a cluster. It loads neither the storage nor a node.

export { clusterTransport } from "./client/cluster/node-transport.js";
export type { ClusterTransport, ClusterTransportOptions } from "./client/cluster/options.js";
export { resumeStream } from "./client/cluster/resume-stream.js";
export { PlacementConfigInvalid } from "./client/endpoints.js";
export { PlacementError } from "./client/error.js";
export { connectDatabase } from "./database/client/connect-database.js";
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
export { type SnapshotInfo, SnapshotInfoSchema } from "./gen/raftnode/admin_pb.js";
export { ErrorDetail_Outcome } from "./gen/raftnode/common_pb.js";
export type { MetricsResponse } from "./gen/raftnode/metrics_pb.js";
export { ChangesCompacted, CommandFailed } from "./protocol/command-errors.js";
export { CommandRejected } from "./protocol/command-rejected.js";
export { errorDetail } from "./protocol/connect-errors.js";
export { rejectionOf } from "./protocol/rejections.js";
export type { NodeId } from "./raft/core/types.js";
export { RaftNodeError } from "./raft/runtime/errors.js";
export type { WriteOutcome } from "./raft/runtime/outcomes.js";
export { type ClientTls, TlsConfigInvalid } from "./rpc/dialing/tls.js";
export {
  type ClientDialer,
  type ClientNamespace,
  type ClusterLeader,
  type ClusterMember,
  type ClusterMembers,
  type CompactedNodeLog,
  type CompactNodeLogOptions,
  type DeleteRangeOptions,
  type DownloadSnapshotOptions,
  type ForceOptions,
  type GrantLeaseOptions,
  type LeaseView,
  PlacementClient,
  type PlacementClientOptions,
  type RangeOptions,
  type ReadOptions,
  type RequestOptions,
  type SetOptions,
  type WatchMetricsOptions,
  type WriteConditions,
} from "./store/client/client.js";
export type { KeySelection } from "./store/client/key-space.js";
export type {
  DeletedRange,
  KeyedEntry,
  KvEntry,
  RangePage,
  Txn,
  TxnCompare,
  TxnOutcome,
  TxnStep,
  TxnStepResult,
} from "./store/client/kv.js";
export { Lease } from "./store/client/lease.js";
export { Lock, type LockOptions } from "./store/client/lock.js";
export type { SnapshotPart } from "./store/client/snapshot.js";
export type { ValueInput } from "./store/client/values.js";
export type { WatchClientOptions, WatchedChange, WatchUpdate } from "./store/client/watch.js";
