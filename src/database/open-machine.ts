// Opens the state of a machine with the engine that its definition needs.

import { resolve } from "node:path";
import { safeLogger } from "../raft/runtime/safe-logger.js";
import { DEFAULT_LOGGER } from "../raft/shared/default-logger.js";
import type { Logger } from "../util/logger.js";
import { systemClock } from "../util/system-clock.js";
import { CommandEngine } from "./command-machines/command-engine.js";
import { discardDrafts } from "./command-machines/migration/draft.js";
import type { MachineTypes } from "./definition.js";
import { DatabaseEngine } from "./engine/database-engine.js";
import type { Engine, EngineContext, SliceClock } from "./engine-port.js";
import type { Machine } from "./machine.js";
import { MoveIn } from "./move-in/move-in.js";
import { ProgramRecord } from "./program/program-record.js";
import { type ProgramFile, programFileIn, requireProgramFor } from "./program/required-program.js";
import { TypedStateMachine } from "./typed-state-machine.js";

/** The options of `openMachine`. */
export interface OpenMachineOptions {
  /** The folder for the machine's version, and for the LMDB file of a durable one. Without it, tables are kept in memory, as in tests. */
  readonly dir?: string | undefined;
  /** Receives the exceptions of handlers. */
  readonly logger?: Logger | undefined;
  /** Times the work that runs in slices. Default: the system clock. */
  readonly clock?: SliceClock | undefined;
}

/** Opens the state of a machine for one node. `embedRaftNode` and `testCluster` call it; with a bare `RaftNode`, call it yourself. */
export async function openMachine<Types extends MachineTypes>(
  machine: Machine<Types>,
  { dir, logger = DEFAULT_LOGGER, clock = systemClock }: OpenMachineOptions = {},
): Promise<TypedStateMachine<Types>> {
  dir &&= resolve(dir);
  const programFile = dir === undefined ? undefined : programFileIn(dir);
  return openWithProgramFile({ machine, dir, clock, logger: safeLogger(logger) }, programFile);
}

/** A test cluster has no folder, and passes its own file. @throws WrongRelease */
export async function openWithProgramFile<Types extends MachineTypes>(
  context: EngineContext & { readonly machine: Machine<Types> },
  programFile: ProgramFile | undefined,
): Promise<TypedStateMachine<Types>> {
  const { machine, dir } = context;
  const program = new ProgramRecord(context, programFile);
  if (machine.storage.tables !== undefined && dir !== undefined) await discardDrafts(dir);
  const engine = await openEngine(context);
  try {
    requireProgramFor(machine, engine.backend.ledger);
    return new TypedStateMachine(machine, engine, context, program);
  } catch (error) {
    await engine.close();
    throw error;
  }
}

function openEngine(context: EngineContext): Promise<Engine> {
  const { storage, previous } = context.machine;
  const schema = storage.database;
  if (schema === undefined) return CommandEngine.open(context);
  return previous === undefined ? DatabaseEngine.open(schema, context) : MoveIn.open(schema, context);
}
