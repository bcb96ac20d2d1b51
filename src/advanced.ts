// `raft-node/advanced`: the storage, transport, services and tools that `embedRaftNode` and the command are built from, and the
// types that programs rarely need to name.

export type { BackupErrorReason } from "./admin/backup/backup-error.js";
export {
  type BackupClient,
  type BackupDescription,
  type BackupOptions,
  type BackupReplica,
  describeBackup,
  type RestoreOptions,
  restoreGroups,
  type SaveBackupOptions,
} from "./admin/backup/backups.js";
export {
  type ClusterAccess,
  type ClusterBackup,
  type ClusterBackupOptions,
  type ClusterBackupProgress,
  describeClusterBackup,
  planClusterBackup,
  type SaveClusterBackupOptions,
} from "./admin/backup/cluster/cluster-backup.js";
export type { RestoreIntoClusterOptions } from "./admin/backup/cluster/restore-into-cluster.js";
export type { GroupRestorePlan } from "./admin/backup/cluster/restore-plan.js";
export type { ClusterBackupPlan } from "./admin/backup/cluster/save-groups.js";
export type { EtcdSnapshotDetails } from "./admin/backup/etcd/etcd-survey.js";
export type { BackupProgress, OnProgress } from "./admin/backup/state-format.js";
export type { StoreContents } from "./admin/backup/store-format.js";
export type { HostOperationOptions, HostOperationResult } from "./admin/hosts/executor.js";
export {
  type GroupChange,
  type GroupProblem,
  type HostOperation,
  HostOperationError,
  type HostOperationPlan,
} from "./admin/hosts/operation.js";
export {
  type PlannedGroup,
  type PlannedProcess,
  type PlanOptions,
  planReplicas,
  type ReplicaMove,
} from "./admin/hosts/planner.js";
export {
  type GroupRecovery,
  type RecoverOptions,
  type RecoveryPlan,
  recoverNode,
  reportSurvivor,
} from "./admin/recovery/recover-node.js";
export { RecoveryError, type RecoveryErrorReason } from "./admin/recovery/recovery-error.js";
export { parseAddress } from "./client/endpoints.js";
export {
  type MembershipContext,
  MembershipContextSchema,
  type MembershipRecord,
  type SnapshotDescriptor,
  SnapshotDescriptorSchema,
} from "./gen/records/raft_pb.js";
export {
  type ErrorDetail,
  ErrorDetail_Outcome,
  ErrorDetailSchema,
  KvService,
  PlacementCenterService,
  RaftAdminService,
  RaftClientService,
  RaftHostService,
  RaftMetricsService,
  ReadConsistency,
  Role,
  type WriteRequest,
  type WriteResponse,
} from "./gen/service_pb.js";
export {
  type ChangeHistoryLimits,
  type ChangesOptions,
  type CommandDefinition,
  type CommandFunction,
  type CommandOptions,
  createReplica,
  type HeartbeatOptions,
  type InferredTypes,
  type InputSchema,
  type KeyPrefix,
  type LeaderContext,
  type LeaderTask,
  type LeaderWork,
  type MachineOptions,
  type MemberReport,
  type MemoryStateOptions,
  type OpenMachineOptions,
  openMachine,
  type QueryDefinitions,
  type ReadonlyTable,
  type Rejection,
  type ReplicaPort,
  type SessionKey,
  type TableDefinition,
  type TableRangeOptions,
  type TypedStateMachine,
} from "./machine/index.js";
export { ConnectDialer, type ConnectDialerOptions } from "./protocol/connect-dialer.js";
export {
  type CallPurpose,
  ERROR_TABLE,
  type ErrorRow,
  RETRY_ADVICE,
  toConnectError,
} from "./protocol/connect-errors.js";
export {
  type ConnectPeerTransport,
  type ConnectTransportOptions,
  createConnectTransport,
} from "./raft/connect-transport.js";
export { type RaftServiceOptions, raftRoutes } from "./raft/raft-service.js";
export { ServiceError } from "./raft/routing/errors.js";
export type { Forwarding, RoutedNode } from "./raft/routing/leader-router.js";
export type { GroupWriteOptions, StateCallOptions, StateReadOptions } from "./raft/routing/local-client.js";
export type { CallBudgetLimits } from "./raft/routing/request.js";
export type { ComparisonOptions, Divergence, DivergenceStore } from "./raft/runtime/comparison/options.js";
export type { StateAgreement, StateComparison } from "./raft/runtime/comparison/verdict.js";
export {
  BootstrapMismatch,
  DataLossDetected,
  NodeRemoved,
  type RaftNodeErrorDetail,
} from "./raft/runtime/errors.js";
export type { EventStream, EventStreamOptions } from "./raft/runtime/event-stream.js";
export type { NodeEvents } from "./raft/runtime/events.js";
export type { Impairment, ImpairmentKind } from "./raft/runtime/health/impairment.js";
export type { InitialMember } from "./raft/runtime/membership/initialize.js";
export type { Membership } from "./raft/runtime/membership/membership.js";
export type {
  MembershipChange,
  MembershipOptions,
  MembershipStep,
  WithGivenId,
} from "./raft/runtime/membership/membership-change.js";
export type { TargetMember } from "./raft/runtime/membership/membership-target.js";
export type { CounterName, NodeMetricsView } from "./raft/runtime/metrics.js";
export type { NodeLimits, RaftNodeOptions, RaftOptions } from "./raft/runtime/options.js";
export type { ErrorReason, RaftNodeErrorCode, ServiceReason } from "./raft/runtime/outcomes.js";
export type {
  Cancel,
  Clock,
  Command,
  CommandFormats,
  ContentRecord,
  DurableLog,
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
  StateMachineSnapshot,
} from "./raft/runtime/ports.js";
export type { CallOptions } from "./raft/runtime/requests/calls.js";
export type {
  CompactedLog,
  CompactLogOptions,
  OpenSnapshot,
  OpenSnapshotOptions,
} from "./raft/runtime/requests/maintenance.js";
export type { ProposeOptions, ProposeResult } from "./raft/runtime/requests/proposals.js";
export type { ReadIndexOptions } from "./raft/runtime/requests/reads.js";
export type { CompactionOptions } from "./raft/runtime/snapshots/snapshotting.js";
export type { NodeRole, NodeState } from "./raft/runtime/status.js";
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
export type { CallGuard } from "./rpc/calls/call-guard.js";
export type { NodeHandler } from "./rpc/calls/node-handler.js";
export type { Routes } from "./rpc/calls/routing.js";
export type { HostAndPort } from "./rpc/dialing/address.js";
export type { DialledRpcView } from "./rpc/dialing/http2-dialer.js";
export type { PeerDialer } from "./rpc/dialing/peer-dialer.js";
export type { DurationHistogramView, RpcMetricsView } from "./rpc/dialing/rpc-metrics.js";
export type { RpcLimits } from "./rpc/limits.js";
export type { Http1Listener, SharedPortHttp1 } from "./rpc/listeners/http1-server.js";
export type { Http2Listener } from "./rpc/listeners/http2-server.js";
export { ListenError } from "./rpc/listeners/listen.js";
export type { Listener } from "./rpc/listeners/listener.js";
export type { MemoryBudget } from "./rpc/memory/memory-budget.js";
export type { GatewayPaths } from "./rpc/protocols/json-gateway.js";
export type { FailureClass } from "./rpc/transport-errors.js";
export type { HttpGateway } from "./server/embed-options.js";
export type {
  EmbedContext,
  EmbedMetricsView,
  ProcessMetricsView,
  RunningProcess,
  WriteResult,
} from "./server/embedded-node.js";
export type { GroupOptions } from "./server/group/group-options.js";
export type { SnapshotBody } from "./server/group/group-startup.js";
export type { MachineGroupOptions } from "./server/group/machine-group.js";
export type { GroupView } from "./server/host/groups/group-view.js";
export type { BalanceResult } from "./server/host/groups/leader-balance.js";
export type { GroupCounts, HostMetricsView } from "./server/host/monitoring/host-metrics.js";
export type {
  CreateGroupOptions,
  MachineHostOptions,
  PlacedGroup,
  PlaceGroupOptions,
  RaftHostOptions,
  SplitGroupOptions,
} from "./server/host/raft-host.js";
export type { ConsoleMode } from "./server/http/console-files.js";
export type { ProbePages } from "./server/http/operator-http.js";
export type { WebFiles } from "./server/http/web-files.js";
export type { OpenFilesView } from "./server/monitoring/open-files.js";
export type { AdapterOptions, MountOptions } from "./server/mount/adapter-options.js";
export type { ServerRequest } from "./server/mount/context-values.js";
export type { HostOptions } from "./server/process/host-options.js";
export type { AddressOption, IdOption, MembersOption } from "./server/process/node-options.js";
export type { StoreRules } from "./server/security/access.js";
export type { CertificateExpiry } from "./server/security/expiry.js";
export type { ErrorTranslator, RequestFilter } from "./server/services/access/access.js";
export type { AccessRole, ServiceRoles } from "./server/services/access/access-policy.js";
export { AccessConfigInvalid, type TokenTable } from "./server/services/access/access-tokens.js";
export type { Identity, StoreUsers } from "./server/services/access/authenticator.js";
export type { KeyUses } from "./server/services/access/key-limits.js";
export {
  type AdministeredNode,
  type AdminRoutesOptions,
  adminRoutes,
  type LogLevelControl,
} from "./server/services/admin-service.js";
export type { ClientRoutesOptions, WritableNode } from "./server/services/client-service.js";
export type { CommandFormatMonitor } from "./server/services/command-formats.js";
export type { ForwardingReplica } from "./server/services/leader/forward-to-leader.js";
export type { ForwardOptions, LeaderOperation } from "./server/services/leader/forwarding.js";
export {
  LeaderCalls,
  type LeaderCallsOptions,
  type ReadLevel,
} from "./server/services/leader/leader-calls.js";
export type { LedNode } from "./server/services/leader/leader-only.js";
export type { MembershipCalls } from "./server/services/membership/membership-calls.js";
export { type HealthRoutesOptions, healthRoutes } from "./server/services/monitoring/health-service.js";
export {
  type MetricsRoutesOptions,
  metricsRoutes,
  type ObservedNode,
} from "./server/services/monitoring/metrics-service.js";
export {
  type HistogramValues,
  type Labels,
  PrometheusText,
} from "./server/services/monitoring/prometheus-text.js";
export {
  Readiness,
  type ReadinessCheck,
  type ReadinessOptions,
  type ReadinessReport,
} from "./server/services/monitoring/readiness.js";
export { type ReflectionRoutesOptions, reflectionRoutes } from "./server/services/reflection-service.js";
export { type ErrorContext, translateErrors } from "./server/services/route-errors.js";
export type { PlacementConfig, PlacementLimits } from "./store/config.js";
export type { AutoCompaction } from "./store/kv/history/kv-auto-compaction.js";
export type { KvHistoryLimits } from "./store/kv/history/kv-history.js";
export { type KvRoutesOptions, kvRoutes } from "./store/kv/kv-service.js";
export { KvStateMachine, type KvStateMachineOptions } from "./store/kv/kv-state-machine.js";
export type { IdentifiedStore } from "./store/kv/kv-store-id.js";
export type { KvWriter, ProposingNode } from "./store/kv/kv-writer.js";
export type { CallEnding } from "./util/call-ending.js";
export type { HistogramView } from "./util/histogram.js";
export { systemClock } from "./util/system-clock.js";
