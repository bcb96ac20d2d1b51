// `raft-node/client`: the exports for programs that only call a cluster. It loads neither the storage nor a node.

export { clusterTransport, connectDatabase } from "./client/cluster/node.js";
export type { ClusterTransport, ClusterTransportOptions } from "./client/cluster/options.js";
export { resumeStream } from "./client/cluster/resume-stream.js";
export type { RemoteChange, RemoteDatabase, RemoteViews } from "./client/database/remote-database.js";
export { PlacementConfigInvalid } from "./client/endpoints.js";
export { PlacementError } from "./client/error.js";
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
} from "./client/store/client.js";
export type { KeySelection } from "./client/store/key-space.js";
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
} from "./client/store/kv.js";
export { Lease } from "./client/store/lease.js";
export { Lock, type LockOptions } from "./client/store/lock.js";
export type { SnapshotPart } from "./client/store/snapshot.js";
export type { ValueInput } from "./client/store/values.js";
export type { WatchClientOptions, WatchedChange, WatchUpdate } from "./client/store/watch.js";
export {
  ErrorDetail_Outcome,
  type MetricsResponse,
  type SnapshotInfo,
  SnapshotInfoSchema,
} from "./gen/service_pb.js";
export { CommandRejected } from "./protocol/command-rejected.js";
export { errorDetail } from "./protocol/connect-errors.js";
export type {
  DatabaseLeaseTable,
  HeldLease,
  LeaseRun,
  LeaseTable,
  LeaseTables,
  WhileHeldOptions,
} from "./protocol/leases/lease-types.js";
export { rejectionOf } from "./protocol/rejections.js";
export { ChangesCompacted, CommandFailed } from "./protocol/typed/errors.js";
export { viewStore } from "./protocol/views/live-view.js";
export type {
  View,
  ViewDifference,
  ViewFunction,
  ViewOptions,
  ViewSnapshot,
  ViewStore,
  ViewTable,
} from "./protocol/views/view-types.js";
export type { NodeId } from "./raft/core/types.js";
export { RaftNodeError } from "./raft/runtime/errors.js";
export type { WriteOutcome } from "./raft/runtime/outcomes.js";
export { type ClientTls, TlsConfigInvalid } from "./rpc/dialing/tls.js";
