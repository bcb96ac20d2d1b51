// `raft-node`: the names that most programs need. The parts that they are built from are in `raft-node/advanced`, the whole core
// is in `raft-node/core`, and all types of the client are in `raft-node/client`.

export { runHostOperation } from "./admin/hosts/executor.js";
export { BackupError } from "./backup/backup-error.js";
export { restoreBackup, saveBackup, verifyBackup } from "./backup/backups.js";
export {
  restoreClusterBackup,
  saveClusterBackup,
  verifyClusterBackup,
} from "./backup/cluster/cluster-backup.js";
export { restoreIntoCluster } from "./backup/cluster/restore-into-cluster.js";
export { Lease, Lock, PlacementClient, PlacementError } from "./client.js";
export * from "./deprecated.js";
export { commandOptions } from "./embed/command-options.js";
export type { EmbedMachineOptions, EmbedOptions } from "./embed/embed-options.js";
export { type EmbeddedReplica, embedRaftNode } from "./embed/embed-raft-node.js";
export type { EmbeddedNode, RaftGroup } from "./embed/embedded-node.js";
export type { MachineGroup } from "./embed/group/machine-group.js";
export type { MachineHost, RaftHost } from "./embed/host/raft-host.js";
export { startRaftHost } from "./embed/host/start-raft-host.js";
export { raftContextValues } from "./embed/mount/context-values.js";
export { runUntilSignal } from "./embed/run-until-signal.js";
export type { AccessOptions } from "./embed/security/access.js";
export type { TlsOptions } from "./embed/security/tls.js";
export {
  type Change,
  ChangesCompacted,
  type CommandContext,
  CommandFailed,
  CommandRejected,
  defineDurableMachine,
  defineMachine,
  type HeartbeatTracker,
  type Machine,
  type ReadonlyState,
  type ReadTransaction,
  type Replica,
  type Table,
  type Transaction,
  table,
  trackHeartbeats,
} from "./machine/index.js";
export { parsePeers } from "./placement/config.js";
export { type PlacementCenter, startPlacementCenter } from "./placement/server.js";
export { type Entry, MemoryStorage, type Message, RawNode, type Ready } from "./raft/core/index.js";
export { RaftNodeError } from "./raft/runtime/errors.js";
export { type MemoryState, MemoryStateMachine } from "./raft/runtime/memory-state-machine.js";
export type { Logger, StateMachine } from "./raft/runtime/ports.js";
export { RaftNode } from "./raft/runtime/raft-node.js";
export type { NodeStatus } from "./raft/runtime/status.js";
export { clientRoutes } from "./services/client-service.js";
export { forwardToLeader } from "./services/leader/forward-to-leader.js";
export { leaderOnly } from "./services/leader/leader-only.js";
