// The public API of typed state machines.

export { ChangesCompacted, CommandFailed, type Rejection } from "../protocol/command-errors.js";
export { CommandRejected } from "../protocol/command-rejected.js";
export type { CommandOptions } from "../protocol/keys/command-options.js";
export type { MemberReport } from "../protocol/machine-version.js";
export type { LeaderContext, LeaderTask, LeaderWork } from "../raft/tasks/while-leader.js";
export { defineDurableMachine, defineMachine } from "./command-machines/define-machine.js";
export type { MemoryStateOptions } from "./command-machines/memory/memory-backend.js";
export type {
  ChangeHistoryLimits,
  CommandContext,
  CommandDefinition,
  InferredTypes,
  MachineOptions,
  QueryDefinitions,
  ReadonlyState,
} from "./definition.js";
export type { BackfillWaitOptions } from "./engine/database-binding.js";
export { type DatabaseOptions, defineDatabase } from "./engine/define-database.js";
export type {
  Backfill,
  DatabaseCommand,
  DatabaseRangeOptions,
  DatabaseReadTransaction,
  DatabaseTransaction,
  DatabaseTypes,
  IndexRangeOptions,
  ReadableIndex,
  ReadableTable,
  ReadableTables,
  RowChange,
  UniqueViolation,
  WritableIndex,
  WritableTable,
  WritableTables,
} from "./engine/definition.js";
export { queryTime } from "./handlers/query-time.js";
export { reject } from "./handlers/reject.js";
export type { InputSchema } from "./input/input.js";
export type { Machine } from "./machine.js";
export { type OpenMachineOptions, openMachine } from "./open-machine.js";
export type { Change, ChangesOptions } from "./replica/change-feed.js";
export {
  type HeartbeatOptions,
  type HeartbeatTracker,
  type SessionKey,
  trackHeartbeats,
} from "./replica/heartbeats.js";
export { type CommandFunction, createReplica, type Replica } from "./replica/replica.js";
export type { TableScan, TableScanner, TableScanOptions } from "./replica/table-scan.js";
export type { ReplicaPort } from "./sending/replica-port.js";
export type {
  KeyPrefix,
  ReadonlyTable,
  ReadTransaction,
  Table,
  TableRangeOptions,
  Transaction,
} from "./tables/table.js";
export {
  type IndexOptions,
  type TableBuilder,
  type TableDefinition,
  table,
} from "./tables/table-definition.js";
export type { TypedStateMachine } from "./typed-state-machine.js";
