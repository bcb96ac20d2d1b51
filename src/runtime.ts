// `raft-node/runtime`: the Raft library alone. It has `RaftNode`, the log on LMDB, snapshots, the transport and the service that
// receives `SendRaftMessage`. The core is in `raft-node/core`.

export {
  type MembershipContext,
  MembershipContextSchema,
  type MembershipRecord,
  type SnapshotDescriptor,
  SnapshotDescriptorSchema,
} from "./gen/records/raft_pb.js";
export { PlacementCenterService } from "./gen/service_pb.js";
export {
  type ConnectPeerTransport,
  type ConnectTransportOptions,
  createConnectTransport,
} from "./raft/connect-transport.js";
export { type RaftServiceOptions, raftRoutes } from "./raft/raft-service.js";
export type { InitialMember } from "./raft/runtime/bootstrap/initialize.js";
export type { CallOptions } from "./raft/runtime/calls/calls.js";
export type { StateComparison } from "./raft/runtime/comparison/verdict.js";
export {
  BootstrapMismatch,
  DataLossDetected,
  NodeRemoved,
  RaftNodeError,
  type RaftNodeErrorDetail,
} from "./raft/runtime/errors.js";
export type { Membership } from "./raft/runtime/membership/membership.js";
export type {
  MembershipChange,
  MembershipOptions,
  MembershipStep,
  WithGivenId,
} from "./raft/runtime/membership/membership-change.js";
export type { TargetMember } from "./raft/runtime/membership/membership-target.js";
export { type MemoryState, MemoryStateMachine } from "./raft/runtime/memory-state-machine.js";
export type { CounterName, NodeMetricsView } from "./raft/runtime/metrics.js";
export type {
  ComparisonOptions,
  DivergenceStore,
  NodeLimits,
  RaftNodeOptions,
  RaftOptions,
} from "./raft/runtime/options.js";
export type { ErrorReason, RaftNodeErrorCode, ServiceReason } from "./raft/runtime/outcomes.js";
export type {
  Cancel,
  Clock,
  Command,
  CommandFormats,
  ContentRecord,
  DurableLog,
  Logger,
  LogWrite,
  PeerInbox,
  PeerLiveness,
  PeerTransport,
  SnapshotReader,
  SnapshotReceiver,
  SnapshotSink,
  SnapshotStore,
  SpaceState,
  SpaceWatch,
  StateContents,
  StateMachine,
  StateMachineSnapshot,
} from "./raft/runtime/ports.js";
export { RaftNode } from "./raft/runtime/raft-node.js";
export type {
  CompactedLog,
  CompactLogOptions,
  OpenSnapshot,
  OpenSnapshotOptions,
} from "./raft/runtime/requests/maintenance.js";
export type { ProposeOptions, ProposeResult } from "./raft/runtime/requests/proposals.js";
export type { ReadIndexOptions } from "./raft/runtime/requests/reads.js";
export type { CompactionOptions } from "./raft/runtime/snapshots/snapshotting.js";
export type { EventStream, EventStreamOptions } from "./raft/runtime/status/event-stream.js";
export type { NodeEvents } from "./raft/runtime/status/events.js";
export type { Impairment, ImpairmentKind } from "./raft/runtime/status/impairment.js";
export type {
  Divergence,
  NodeRole,
  NodeState,
  NodeStatus,
  StateAgreement,
  Stuck,
} from "./raft/runtime/status/status.js";
export type { StopOptions } from "./raft/runtime/stopping.js";
export type { ProposalTrace, TracePropagation, TraceProposal } from "./raft/runtime/tracing.js";
export type { GroupLogStats } from "./raft/storage/group-log.js";
export type { GroupLogsStats } from "./raft/storage/group-logs.js";
export { LmdbStorage, type LmdbStorageOptions } from "./raft/storage/lmdb-storage.js";
export type { LogClock } from "./raft/storage/log/log-file.js";
export { SnapshotFiles, type SnapshotFilesOptions } from "./raft/storage/snapshots/snapshot-files.js";
export { SnapshotSpace, type SnapshotSpaceOptions } from "./raft/storage/snapshots/snapshot-space.js";
export type { SpaceLimits } from "./raft/storage/space-guard.js";
export { StorageFault, type StorageFaultCode } from "./raft/storage/storage-fault.js";
export type { RoutesOfGroup } from "./raft/transport/group-routing.js";
export type { TransportLimits } from "./raft/transport/limits.js";
export {
  type Http1ServerOptions,
  type Http2ServerOptions,
  listenHttp1,
  listenHttp2,
} from "./raft/transport/listeners.js";
export type { InboundConnection } from "./raft/transport/liveness/crash-detector.js";
export {
  type PeerMetricsView,
  ReceivedMetrics,
  type ReceivedMetricsView,
  type ReceivedRpcView,
  type TransportMetricsView,
} from "./raft/transport/transport-metrics.js";
export { raftContextValues, type ServerRequest } from "./rpc/adapters/context-values.js";
export type { CallGuard } from "./rpc/calls/call-guard.js";
export type { NodeHandler } from "./rpc/calls/node-handler.js";
export type { Routes } from "./rpc/calls/routing.js";
export type { DurationHistogramView, RpcMetricsView } from "./rpc/dialing/rpc-metrics.js";
export type { RpcLimits } from "./rpc/limits.js";
export type { Http1Listener, SharedPortHttp1 } from "./rpc/listeners/http1-server.js";
export type { Http2Listener } from "./rpc/listeners/http2-server.js";
export { ListenError } from "./rpc/listeners/listen.js";
export type { Listener } from "./rpc/listeners/listener.js";
export type { MemoryBudget } from "./rpc/memory/memory-budget.js";
export type { GatewayPaths } from "./rpc/protocols/json-gateway.js";
export type { FailureClass } from "./rpc/transport-errors.js";
export type { CallEnding } from "./util/call-ending.js";
export type { HistogramView } from "./util/histogram.js";
export { systemClock } from "./util/system-clock.js";
