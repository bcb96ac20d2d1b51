// Runs a machine definition as the runtime's StateMachine: decodes entries, skips repetitions, and calls each handler atomically.

import type { LogIndex } from "../core/types.js";
import { SILENT } from "../node/options.js";
import type {
  Command,
  CommandFormats,
  Logger,
  StateContents,
  StateMachine,
  StateMachineSnapshot,
} from "../node/ports.js";
import { safeLogger } from "../node/safe-logger.js";
import { messageOf } from "../util/thrown.js";
import type { StateBackend } from "./backend.js";
import { ChangeHistory } from "./change-history.js";
import type { CommandContext, MachineTypes } from "./definition.js";
import { MemoryRecordStore } from "./durable/memory-record-store.js";
import type { RecordStore } from "./durable/record-store.js";
import { decodeEntry, encodeEnableVersion, Outcome } from "./entry-format.js";
import { Rejection } from "./errors.js";
import type { CompiledCommand, Machine } from "./machine.js";
import { encodeValue } from "./plain-data.js";
import { readRecords, writeRecords } from "./records.js";

/** The options of `openMachine`. */
export interface OpenMachineOptions {
  /** The folder for the LMDB file of a durable machine. Without it, the tables are kept in memory, as in tests. */
  readonly dir?: string | undefined;
  /** Receives the exceptions of handlers. */
  readonly logger?: Logger | undefined;
}

/** Opens the state of a machine for one node. `embedRaftNode` and `testCluster` call it; with a bare `RaftNode`, call it yourself. */
export async function openMachine<Types extends MachineTypes>(
  machine: Machine<Types>,
  { dir, logger = SILENT }: OpenMachineOptions = {},
): Promise<TypedStateMachine<Types>> {
  const backend = await machine.openBackend(() => openStore(dir));
  try {
    return new TypedStateMachine(machine, backend, safeLogger(logger));
  } catch (error) {
    await backend.close();
    throw error;
  }
}

async function openStore(dir: string | undefined): Promise<RecordStore> {
  if (dir === undefined) return new MemoryRecordStore();
  // The import is dynamic so that raft-node/testing loads no native code.
  const { LmdbRecordStore } = await import("./durable/lmdb-record-store.js");
  return LmdbRecordStore.open(dir);
}

const NOT_A_COMMAND = `${Outcome.invalid}the bytes are not a typed command: use replica.commands instead of write`;

function reject<Code extends string, Details>(
  code: Code,
  message: string = code,
  details?: Details,
): Rejection<Code, Details> {
  return new Rejection(code, message, details as Details);
}

/** The state of a machine on one node. */
export class TypedStateMachine<Types extends MachineTypes = MachineTypes> implements StateMachine {
  readonly reuseRestoreBuffer = true;
  readonly commandFormats: CommandFormats | undefined;
  readonly history: ChangeHistory;
  readonly #backend: StateBackend<Types["state"]>;
  readonly #logger: Logger;

  constructor(
    readonly machine: Machine<Types>,
    backend: StateBackend<Types["state"]>,
    logger: Logger,
  ) {
    this.#backend = backend;
    this.#logger = logger;
    this.#requireVersion(backend.ledger.version);
    this.history = new ChangeHistory(machine.changeHistory, backend.appliedIndex);
    const formats: CommandFormats = {
      newest: machine.version,
      get allowed() {
        return backend.ledger.version;
      },
      allow: encodeEnableVersion,
    };
    this.commandFormats = machine.version === 1 ? undefined : formats;
  }

  /** The live state on this node, not a copy. Change it only through commands. */
  get state(): Types["state"] {
    return this.#backend.state;
  }

  /** The index of the last log entry that the state contains. */
  get appliedIndex(): LogIndex {
    return this.#backend.appliedIndex;
  }

  get durableIndex(): LogIndex {
    return this.#backend.durableIndex;
  }

  get inMemory(): boolean {
    return this.#backend.inMemory;
  }

  get isWatched(): boolean {
    return this.history.isWatched;
  }

  apply(
    commands: readonly Command[],
    appliedIndex: LogIndex,
  ): readonly Uint8Array[] | Promise<readonly Uint8Array[]> {
    const writable = this.#backend.whenWritable();
    if (writable !== undefined) return writable.then(() => this.apply(commands, appliedIndex));
    try {
      const outcomes = commands.map((command) => this.#applyEntry(command));
      this.#backend.advance(appliedIndex);
      this.history.notify();
      return outcomes;
    } catch (error) {
      this.#backend.fail?.(error);
      throw error;
    }
  }

  async snapshot(): Promise<StateMachineSnapshot> {
    const { appliedIndex } = this;
    const { records, release } = await this.#backend.pin();
    return { appliedIndex, write: (sink) => writeRecords(records, sink), release };
  }

  async restore(appliedIndex: LogIndex, body: AsyncIterable<Uint8Array>): Promise<void> {
    await this.#backend.restore(appliedIndex, readRecords(body));
    this.#requireVersion(this.#backend.ledger.version);
    this.history.reset(appliedIndex);
    this.history.notify();
  }

  contents(): StateContents | Promise<StateContents | undefined> {
    return this.#backend.contents(this.machine.version);
  }

  get changeChecksum(): number | undefined {
    return this.#backend.changeChecksum;
  }

  async compactFile(): Promise<void> {
    await this.#backend.compactFile?.();
  }

  close(): Promise<void> {
    return this.#backend.close();
  }

  #applyEntry({ data, index }: Command): Uint8Array {
    const { ledger } = this.#backend;
    const entry = decodeEntry(data);
    if (entry === undefined) return Buffer.from(NOT_A_COMMAND);
    if (entry.kind === "enableVersion") {
      this.#requireVersion(entry.version);
      ledger.version = Math.max(ledger.version, entry.version);
      return Buffer.from(Outcome.applied);
    }
    const command = this.machine.commands.get(entry.name);
    // Skipping the entry would leave this node with a different state from the nodes that know the command.
    if (command === undefined) {
      throw new Error(
        `the log contains the command ${entry.name} at index ${index}, which this program does not define. ` +
          "Start this node with a program that does. To add a command during a rolling upgrade, give it a `since` version",
      );
    }
    let isChange = false;
    const text = ledger.once(entry, index, () => {
      const first = this.#execute(command, entry.payload, index);
      isChange = first[0] === Outcome.applied;
      return first;
    });
    const outcome = Buffer.from(text);
    if (isChange) this.history.append({ index, now: ledger.nowMs, data, outcome });
    return outcome;
  }

  #execute(command: CompiledCommand, payload: Buffer, index: LogIndex): string {
    const { name } = command;
    const { nowMs: now, version } = this.#backend.ledger;
    const context: CommandContext = { now, index, version, reject };
    try {
      const input = command.input.decode(payload);
      const result = command.apply(this.#backend.begin(), input, context);
      if (result instanceof Rejection) return this.#abort(name, index, result);
      const outcome = Outcome.applied + encodeValue(result);
      this.#backend.commit();
      return outcome;
    } catch (error) {
      return this.#abort(name, index, error);
    }
  }

  #abort(name: string, index: LogIndex, reason: unknown): string {
    this.#backend.rollback();
    if (reason instanceof Rejection) {
      try {
        return Outcome.rejected + encodeValue([reason.code, reason.message, reason.details]);
      } catch (error) {
        return this.#abort(name, index, error);
      }
    }
    // Other nodes may have more stack or memory and apply the command, so this node cannot continue without it.
    if (reason instanceof RangeError && /call stack|allocation failed/i.test(reason.message)) throw reason;
    this.#logger.error(
      { command: name, index, error: reason },
      "a command handler threw; its changes were rolled back",
    );
    return Outcome.failed + messageOf(reason);
  }

  #requireVersion(version: number): void {
    if (version <= this.machine.version) return;
    throw new Error(
      `the cluster uses version ${version} of the machine, but this program has version ${this.machine.version}: upgrade this node`,
    );
  }
}
