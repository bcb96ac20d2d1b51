// The public API of the core, `raft-node/core`, which `src/index.ts` re-exports. It also runs in browsers.

export {
  type ConfChange,
  ConfChangeSchema,
  type ConfChangeSingle,
  ConfChangeTransition,
  ConfChangeType,
  type ConfChangeV2,
  ConfChangeV2Schema,
  type ConfState,
  ConfStateSchema,
  type Entry,
  EntrySchema,
  EntryType,
  type HardState,
  HardStateSchema,
  type Message,
  MessageType,
  type Snapshot,
  type SnapshotMetadata,
  SnapshotSchema,
} from "../../gen/eraftpb_pb.js";
export {
  asV2,
  decodeConfChange,
  type EncodedConfChange,
  encodeConfChange,
} from "./confchange/conf-change.js";
export {
  type Config,
  type ConfigInput,
  DEFAULT_CONFIG,
  type ReadOnlyOption,
  validateConfig,
} from "./config.js";
export {
  ConfChangeError,
  ConfigInvalid,
  InvariantViolation,
  MessageInvalid,
  StorageError,
  type StorageErrorCode,
} from "./errors.js";
export { isLocalMessage } from "./input/message-rules.js";
export { type JsonValue, toJson } from "./json-view.js";
export { MemoryStorage } from "./log/memory-storage.js";
export type { ApplyProgress, GetEntriesContext, InitialState, Storage } from "./log/storage.js";
export { decodeMessage, encodeMessage } from "./message-codec.js";
export { newConfState, newHardState, newMessage, newNormalEntry, newSnapshot } from "./messages.js";
export { type Proposal, RawNode } from "./raw-node.js";
export type { LightReady, ReadState, Ready } from "./ready.js";
export type { ProgressStatus, Status } from "./status.js";
export type { IgnoreReason, Trace, TraceEvent } from "./trace.js";
export {
  type DropReason,
  type GroupId,
  type LogIndex,
  NO_INDEX,
  NO_LIMIT,
  NO_NODE,
  type NodeId,
  type ProgressStateName,
  type SoftState,
  type StateRole,
  type StepOutcome,
  type Term,
} from "./types.js";
