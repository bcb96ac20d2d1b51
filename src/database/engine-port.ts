// The part of a typed state machine that depends on what its log replicates. `DatabaseEngine` replicates writes, `CommandEngine`
// replicates commands, and `MoveIn` leads a state from the second to the first.

import type { LogIndex } from "../raft/core/types.js";
import type { CommandEffects } from "../raft/runtime/ports/machine-hooks.js";
import type { Command, CommandFormats, StateMachine } from "../raft/runtime/ports/state-machine.js";
import type { Clock } from "../util/clock.js";
import type { Logger } from "../util/logger.js";
import type { MachineEntry } from "./ledger/entry-format.js";
import type { Machine } from "./machine.js";
import type { CommandMetrics } from "./metrics/command-metrics.js";
import type { Snapshot } from "./program/program-record.js";
import type { NodeLink } from "./sending/command-request.js";
import type { EngineBinding } from "./sending/engine-binding.js";
import type { SaveGuard, StateBackend } from "./state/backend.js";

export type SliceClock = Pick<Clock, "nowMs" | "soon">;

export interface EngineContext {
  readonly machine: Machine;
  /** Without it, tables are kept in memory. */
  readonly dir: string | undefined;
  readonly clock: SliceClock;
  readonly logger: Logger;
  /** An embedded node sets it once the engine is open. */
  metrics?: Pick<CommandMetrics, "measure" | "record"> | undefined;
}

export interface Engine {
  /** A snapshot or an entry may replace it. */
  readonly backend: StateBackend<unknown>;
  /** The definition whose handlers and queries fit the state. */
  readonly definition: Machine;
  readonly commandFormats: CommandFormats | undefined;
  readonly status?: EngineStatus;

  /** Starts the engine's work on a running node, and returns the part that the typed API calls. */
  connect(link: NodeLink): EngineBinding;
  /** See `StateMachine.checkProposal`. */
  checkProposal(entry: MachineEntry): void;
  readonly evaluate?: StateMachine["evaluate"];
  /** Returns the outcome of an entry. If that is a promise, the engine advances the backend to the entry by itself. */
  apply(logged: Command): Uint8Array | Promise<Uint8Array>;
  /** Call it after a batch of entries. */
  applied?(): void;

  /** Replaces the state atomically. Readers see the old one until then. */
  restore(appliedIndex: LogIndex, snapshot: Snapshot): Promise<void>;
  /** Call it when the state has been opened or restored. */
  loaded(): void;
  close(): Promise<void>;
}

/** What an engine that replicates commands reports. `TypedStateMachine` describes the fields. */
export interface EngineStatus {
  readonly applyProgress: number;
  readonly isMigrating: boolean;
  readonly migrationFailure: Error | undefined;
  readonly hadUndeclaredNames: boolean;
  readonly effects: CommandEffects & SaveGuard;
  readonly needsSnapshot: Promise<void>;
}
