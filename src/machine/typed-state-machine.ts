// Runs a machine definition as the runtime's StateMachine: decodes entries, skips repetitions, and calls each handler atomically.

import { resolve } from "node:path";
import { sharingOwnDefaults } from "../protocol/values/message-defaults.js";
import { copyValue, encodeValue } from "../protocol/values/plain-data.js";
import type { LogIndex } from "../raft/core/types.js";
import { invalid, RaftNodeError } from "../raft/runtime/errors.js";
import type {
  Command,
  CommandFormats,
  Logger,
  StateContents,
  StateMachine,
  StateMachineSnapshot,
  StateOwner,
} from "../raft/runtime/ports.js";
import { safeLogger } from "../raft/runtime/safe-logger.js";
import { DEFAULT_LOGGER } from "../raft/shared/default-logger.js";
import { emptyContext } from "../util/async-context.js";
import { Lane } from "../util/lane.js";
import { systemClock } from "../util/system-clock.js";
import { messageOf } from "../util/thrown.js";
import { runInSlices, type Work } from "../util/work.js";
import { Budget, MAX_RESULT_LENGTH } from "./budget.js";
import { Migrator, type SliceClock } from "./command-machines/migration/migrator.js";
import { runtimeLimitIn } from "./command-machines/runtime-limits.js";
import { Database } from "./database/database.js";
import { decodeWrites } from "./database/writes-entry.js";
import type { CommandContext, MachineTypes } from "./definition.js";
import { Rejection, RuntimeLimitExceeded, WrongRelease } from "./errors.js";
import type { ChangeHistory } from "./feed/change-history.js";
import { OpenFeeds } from "./feed/open-feeds.js";
import { formatWith, hasFeature, isSupportedFormat, machineVersionName } from "./formats.js";
import type { CommandMetrics } from "./inspection/command-metrics.js";
import {
  decodeEntry,
  encodeSetup,
  type MigrationEntry,
  Outcome,
  type SetupEntry,
} from "./ledger/entry-format.js";
import { describeThrown, MAX_MESSAGE_LENGTH, reportFailure } from "./ledger/handler-failure.js";
import type { Ledger } from "./ledger/ledger.js";
import { encodeRejection } from "./ledger/rejection-outcome.js";
import type { CompiledCommand, Machine } from "./machine.js";
import { TaskHealth } from "./replica/task-health.js";
import { describeInitial, type StateBackend } from "./state/backend.js";
import { ReplicaState } from "./state/replica-state.js";
import { needsPrevious, otherStorage, programFileIn, requireProgramFor } from "./state/required-program.js";
import { readRecords, writeRecords } from "./state/snapshot-body.js";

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
  logger = safeLogger(logger);
  const state = await ReplicaState.open(
    machine,
    dir,
    dir === undefined ? undefined : programFileIn(dir),
    logger,
  );
  try {
    return new TypedStateMachine(machine, state, clock, logger);
  } catch (error) {
    await state.close();
    throw error;
  }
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
  readonly feeds: OpenFeeds = new OpenFeeds(this);
  /** Undefined if the machine replicates commands. */
  readonly database: Database | undefined;
  readonly evaluate: StateMachine["evaluate"];
  readonly usesEvaluateHook = true;
  readonly evaluatesWhenFull = true;
  /** An embedded node sets it. Without it, applying a command reads no clock. */
  commandMetrics: Pick<CommandMetrics, "measure" | "record"> | undefined;
  /** The failures of the `whileLeader` tasks of this replica. */
  readonly leaderTasks = new TaskHealth();
  /** Resolves if the log lacks the initial values of the state, so that a snapshot should save it. */
  readonly needsSnapshot: Promise<void>;
  #requestSnapshot: () => void = () => {};
  #setupSlices = 0;
  readonly #state: ReplicaState;
  readonly #migrator: Migrator;
  readonly #logger: Logger;

  constructor(
    readonly machine: Machine<Types>,
    state: ReplicaState,
    readonly clock: SliceClock,
    logger: Logger,
  ) {
    this.#state = state;
    this.#migrator = new Migrator(state, clock, logger);
    this.#logger = logger;
    state.recordProgram();
    state.reportUndeclaredNames();
    this.needsSnapshot = new Promise((resolve) => {
      this.#requestSnapshot = resolve;
    });
    this.commandFormats = machine.version === 1 ? undefined : this.#migrator;
    const { commands, storage } = machine;
    const metrics = (): TypedStateMachine["commandMetrics"] => this.commandMetrics;
    this.database =
      storage.database && new Database(state, { commands, schema: storage.database, clock, logger, metrics });
    this.evaluate = this.database?.evaluate.bind(this.database);
  }

  get #backend(): StateBackend<Types["state"]> {
    return this.#state.backend;
  }

  /** A migration replaces it together with the state. */
  get history(): ChangeHistory {
    return this.#backend.history;
  }

  /** The definition that applies now: `machine`, or a previous one until the state has been migrated. */
  get definition(): Machine {
    return this.#state.definition;
  }

  /** Why the last migration that this node tried as the leader has failed. */
  get migrationFailure(): Error | undefined {
    return this.#migrator.failure;
  }

  /** Whether the state has had a table or a top-level field that only other releases declare, since it was opened. */
  get hadUndeclaredNames(): boolean {
    return this.#state.hadUndeclaredNames;
  }

  get isMigrating(): boolean {
    return this.#migrator.isRunning;
  }

  get applyProgress(): number {
    return this.#migrator.progress + this.#setupSlices + this.feeds.waits;
  }

  /** The live state on this node. Do not change it: only this replica would have the change. */
  get state(): Types["state"] {
    return this.#backend.state;
  }

  /** The index of the last log entry that the state contains. */
  get appliedIndex(): LogIndex {
    return this.#backend.appliedIndex;
  }

  /** Runs a query, and returns a copy of its result. */
  runQuery<Result>(query: (state: unknown) => Result): Result {
    const backend = this.#backend;
    return backend.runQuery === undefined
      ? copyValue(query(backend.state), sharingOwnDefaults())
      : backend.runQuery(query);
  }

  /** The part of the replicated state that belongs to the library. */
  get ledger(): Readonly<Pick<Ledger, "format" | "nowMs" | "isBlank" | "isDatabase" | "findKey">> {
    return this.#backend.ledger;
  }

  /** Whether a setup entry of this format would change anything. */
  needsSetup(format: number): boolean {
    const { ledger, initial } = this.#backend;
    if (format > ledger.format) return true;
    return (
      initial !== undefined &&
      (ledger.isBlank || (hasFeature(ledger.format, "recordedSetup") && initial.hasNewFields()))
    );
  }

  /** Returns the entry that enables a format and records the initial state. `createReplica` proposes it. */
  setupEntry(format: number, withValues: boolean): Uint8Array {
    return encodeSetup(format, describeInitial(this.#backend, withValues));
  }

  get durableIndex(): LogIndex {
    return this.#backend.durableIndex;
  }

  get stateOwner(): StateOwner | undefined {
    return this.#backend.owner;
  }

  setStateOwner(owner: StateOwner): void {
    this.#backend.owner = owner;
  }

  get inMemory(): boolean {
    return this.#backend.inMemory;
  }

  /** @internal */
  get fileBytes(): number | undefined {
    return this.#backend.fileBytes;
  }

  get isWatched(): boolean {
    return this.feeds.size > 0;
  }

  apply(
    commands: readonly Command[],
    appliedIndex: LogIndex,
    maxResultBytes?: number,
  ): readonly Uint8Array[] | Promise<readonly Uint8Array[]> {
    return emptyContext().runInAsyncScope(() => this.#applyBatch(commands, appliedIndex, maxResultBytes));
  }

  #applyBatch(
    commands: readonly Command[],
    appliedIndex: LogIndex,
    maxResultBytes: number | undefined,
  ): readonly Uint8Array[] | Promise<readonly Uint8Array[]> {
    const writable = this.#backend.whenWritable() ?? this.feeds.holdCommands();
    if (writable !== undefined)
      return writable.then(() => this.apply(commands, appliedIndex, maxResultBytes));
    const outcomes: Uint8Array[] = [];
    try {
      let bytes = 0;
      // The node sizes a batch by the commands before it, which may have been much cheaper.
      const isOver = Lane.of(this.clock, "commands").slice();
      for (const command of commands) {
        const outcome = this.#applyEntry(command);
        if (outcome instanceof Promise) {
          const rest = commands.slice(outcomes.length + 1);
          // If a later command threw, these outcomes would be lost.
          const returnsEarly = rest.length > 0 && maxResultBytes !== undefined;
          return outcome.then(async (last) => [
            ...outcomes,
            last,
            ...(returnsEarly ? [] : await this.apply(rest, appliedIndex)),
          ]);
        }
        outcomes.push(outcome);
        bytes += outcome.length;
        if (maxResultBytes === undefined) continue;
        if (bytes >= maxResultBytes || this.#backend.isFull === true || isOver()) break;
      }
    } catch (error) {
      const isIntact = error instanceof RuntimeLimitExceeded && maxResultBytes !== undefined;
      if (!isIntact) this.#backend.fail?.(error);
      // The earlier commands get their outcomes first, and the next call begins with this one.
      if (!isIntact || outcomes.length === 0) throw error;
    }
    const last = outcomes.length < commands.length ? commands[outcomes.length - 1] : undefined;
    this.#backend.advance(last?.index ?? appliedIndex);
    this.database?.applied();
    this.#state.recordProgram();
    this.feeds.publish();
    return outcomes;
  }

  /** Raw bytes can look like any entry, and the caller may run a newer program. */
  checkProposal(data: Uint8Array): void {
    const entry = decodeEntry(data);
    if (entry === undefined) return;
    this.#migrator.check(entry);
    if (entry.kind === "migration" || this.database?.accepts(entry) === true) return;
    if (entry.kind === "setup" && this.#isOfOtherStorage(entry.payload))
      throw invalid("the caller's machine and the leader's keep their state in different kinds of storage");
    if (entry.kind !== "command") {
      if (entry.kind === "setup" ? isSupportedFormat(entry.format) : entry.version <= this.definition.version)
        return;
      throw invalid("the entry enables a version or format that the leader does not support");
    }
    const since = this.machine.findCommand(entry.name)?.since;
    if (since === undefined) {
      throw invalid(
        `the leader's program does not define the command ${entry.name}. To add a command during a rolling upgrade, give it a \`since\` version`,
      );
    }
    if (since > this.#backend.ledger.version) {
      throw new RaftNodeError(
        "proposalDropped",
        `command ${entry.name} needs ${machineVersionName(since)}, which is not enabled yet`,
      );
    }
  }

  commandName(data: Uint8Array): string | undefined {
    const entry = decodeWrites(data)?.command ?? decodeEntry(data);
    return entry?.kind === "command" ? entry.name : undefined;
  }

  async snapshot(): Promise<StateMachineSnapshot> {
    const { appliedIndex } = this;
    const options = { clock: this.clock, splitsState: hasFeature(this.ledger.format, "splitState") };
    const { records, release } = await this.#state.pin();
    return { appliedIndex, write: (sink) => writeRecords(records, sink, options), release };
  }

  async restore(appliedIndex: LogIndex, body: AsyncIterable<Uint8Array>): Promise<void> {
    await this.#state.restore(appliedIndex, readRecords(body), this.clock);
    this.database?.replaced();
    this.#state.recordProgram();
    this.#state.reportUndeclaredNames();
    this.feeds.publish();
  }

  contents(): StateContents | Promise<StateContents | undefined> {
    return this.#backend.contents(this.definition.version, this.clock);
  }

  get changeChecksum(): number {
    return this.#backend.changeChecksum;
  }

  async compactFile(): Promise<void> {
    await this.#backend.compactFile?.();
  }

  async close(): Promise<void> {
    await this.#migrator.close().finally(() => this.#state.close());
  }

  async #migrate(entry: MigrationEntry, index: LogIndex): Promise<Uint8Array> {
    // The earlier commands of the batch may be flushed while the migration runs.
    this.#backend.advance(index - 1n);
    await this.#migrator.apply(entry, index);
    this.database?.replaced();
    this.#state.recordProgram();
    this.#state.reportUndeclaredNames();
    return Buffer.from(Outcome.applied);
  }

  #becomeDatabase(index: LogIndex): Uint8Array | Promise<Uint8Array> {
    const done = (): Uint8Array => {
      this.database?.replaced();
      this.#state.recordProgram();
      return Buffer.from(Outcome.applied);
    };
    return this.#migrator.becomeDatabase(index)?.then(done) ?? done();
  }

  #applyEntry(logged: Command): Uint8Array | Promise<Uint8Array> {
    const { data, index } = logged;
    const { ledger } = this.#backend;
    if (this.database?.isActive === true) return this.database.apply(logged) ?? Buffer.from(NOT_A_COMMAND);
    const entry = decodeEntry(data);
    if (entry === undefined) return Buffer.from(NOT_A_COMMAND);
    if (entry.kind === "setup" && entry.format === formatWith("database")) return this.#becomeDatabase(index);
    if (this.machine.isOnlyDatabase) throw needsPrevious();
    if (entry.kind === "enableVersion") {
      const version = Math.max(ledger.version, entry.version);
      requireProgramFor(this.machine, { format: ledger.format, version, migratedTo: ledger.migratedTo });
      ledger.version = version;
      return Buffer.from(Outcome.applied);
    }
    if (entry.kind === "setup") return this.#setUpInSlices(entry, index);
    if (entry.kind === "migration") return this.#migrate(entry, index);
    // Earlier versions of the library do not recognise such an entry.
    if (entry.parsedBy !== undefined && !hasFeature(ledger.format, "parsedBy"))
      return Buffer.from(NOT_A_COMMAND);
    if (this.#backend.initial?.isUnsaved() === true) this.#requestSnapshot();
    const command = this.definition.commands.get(entry.name);
    // Skipping the entry would leave this node with a different state from the nodes that know the command.
    if (command === undefined && this.machine.findCommand(entry.name) === undefined) {
      throw new WrongRelease(
        `the log contains the command ${entry.name} at index ${index}, which this program does not define. ` +
          "Start this node with a program that does. To add a command during a rolling upgrade, give it a `since` version",
      );
    }
    let isChange = false;
    const text = ledger.once(entry, index, () => {
      if (command === undefined)
        return `${Outcome.invalid}version ${ledger.version} of the machine has no command ${entry.name}`;
      const execute = (): string => this.#execute(command, entry.payload, index);
      const first = this.commandMetrics?.measure(command.name, execute) ?? execute();
      isChange = first[0] === Outcome.applied;
      return first;
    });
    const outcome = Buffer.from(text);
    if (isChange) this.history.append({ index, now: ledger.nowMs, data, outcome });
    return outcome;
  }

  /** The entry that ends format 1 copies a state in memory. */
  #setUpInSlices(entry: SetupEntry, index: LogIndex): Uint8Array | Promise<Uint8Array> {
    const lane = Lane.of(this.clock, "background");
    const pause = (): Promise<void> => {
      this.#setupSlices += 1;
      return lane.next();
    };
    const outcome = runInSlices(this.#setUp(entry), { lane, pause });
    if (!(outcome instanceof Promise)) return outcome;
    this.#backend.advance(index - 1n);
    return outcome.then((bytes) => {
      this.#backend.advance(index);
      return bytes;
    });
  }

  *#setUp({ format, payload }: SetupEntry): Work<Uint8Array> {
    const { ledger, initial } = this.#backend;
    requireProgramFor(this.machine, { format, version: ledger.version, migratedTo: ledger.migratedTo });
    if (this.#isOfOtherStorage(payload))
      throw otherStorage(ledger.version, initial === undefined ? "memory" : "tables");
    // A node that did not know of the newer format yet has nothing to add.
    if (format < ledger.format) return Buffer.from(Outcome.applied);
    const record = initial?.prepare(payload.toString(), format);
    if (initial !== undefined && record === undefined) return Buffer.from(NOT_A_COMMAND);
    yield* record ?? [];
    ledger.format = format;
    this.#state.reportUndeclaredNames();
    return Buffer.from(Outcome.applied);
  }

  /** Only a machine in memory describes an initial state. Later setup entries may come from before a migration. */
  #isOfOtherStorage(setup: Buffer): boolean {
    const { ledger, initial } = this.#backend;
    return ledger.isBlank && (setup.length === 0) !== (initial === undefined);
  }

  #execute(command: CompiledCommand, payload: Buffer, index: LogIndex): string {
    const { name } = command;
    const { nowMs: now, version, format } = this.#backend.ledger;
    const context: CommandContext = { now, index, version, reject };
    try {
      const input = command.input.decode(payload, hasFeature(format, "orderedInput"));
      const result = command.apply(
        this.#backend.begin(hasFeature(format, "commandBudget") ? new Budget() : Budget.UNLIMITED),
        input,
        context,
      );
      if (result instanceof Rejection) return this.#abort(name, index, result);
      const outcome = Outcome.applied + this.#encodeResult(result);
      this.#backend.commit();
      return outcome;
    } catch (error) {
      return this.#abort(name, index, error);
    } finally {
      this.#backend.end?.();
    }
  }

  /** An exception fails only its command, because input can provoke one, unless other replicas may not have met it. */
  #abort(name: string, index: LogIndex, reason: unknown): string {
    this.#backend.rollback();
    if (reason instanceof Rejection) {
      try {
        return Outcome.rejected + encodeRejection(reason, (parts) => this.#encodeResult(parts));
      } catch (error) {
        return this.#abort(name, index, error);
      }
    }
    const limit = runtimeLimitIn(reason);
    if (limit !== undefined)
      throw new RuntimeLimitExceeded(
        index,
        name,
        limit,
        !hasFeature(this.#backend.ledger.format, "runtimeLimits"),
      );
    const message = reportFailure(this.#logger, { command: name, index }, reason);
    if (hasFeature(this.#backend.ledger.format, "boundedOutcomes"))
      return Outcome.failed + message.slice(0, MAX_MESSAGE_LENGTH);
    // The ledger of format 1 stores the message, so it must be the one that earlier versions stored.
    return Outcome.failed + describeThrown(reason, messageOf);
  }

  #encodeResult(result: unknown): string {
    return encodeValue(
      result,
      hasFeature(this.#backend.ledger.format, "boundedOutcomes") ? { maxLength: MAX_RESULT_LENGTH } : {},
    );
  }
}
