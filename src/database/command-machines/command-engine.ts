// The engine that replicates commands. Every replica runs each handler, so the log also says which version of the machine and which
// format of the library apply to an entry.

import { types } from "node:util";
import { RuntimeLimitExceeded, WrongRelease } from "../../protocol/apply-errors.js";
import type { LogIndex } from "../../raft/core/types.js";
import { invalid, RaftNodeError } from "../../raft/runtime/errors.js";
import type { Command, CommandFormats } from "../../raft/runtime/ports/state-machine.js";
import { Lane } from "../../util/lane.js";
import type { Logger } from "../../util/logger.js";
import { messageOf } from "../../util/thrown.js";
import { runInSlices, type Work } from "../../util/work.js";
import { makesDatabase, notYetDatabase } from "../engine/requests/proposals.js";
import type { Engine, EngineContext, EngineStatus } from "../engine-port.js";
import { MAX_MESSAGE_LENGTH } from "../errors.js";
import { hasFeature, isDatabaseFormat, isSupportedFormat, machineVersionName } from "../formats.js";
import { Budget, MAX_RESULT_LENGTH } from "../handlers/budget.js";
import { describeThrown, reportFailure } from "../handlers/handler-failure.js";
import { runReplicated } from "../handlers/invalid-key.js";
import { runHandler } from "../handlers/run-handler.js";
import {
  type CommandEntry,
  decodeEntry,
  type MachineEntry,
  type MigrationEntry,
  NOT_A_COMMAND,
  Outcome,
  type SetupEntry,
} from "../ledger/entry-format.js";
import type { CompiledCommand, Machine } from "../machine.js";
import type { Snapshot } from "../program/program-record.js";
import { otherStorage, requireProgramFor } from "../program/required-program.js";
import { encodeValue } from "../protocol/values/plain-data.js";
import type { NodeLink } from "../sending/command-request.js";
import { EngineBinding } from "../sending/engine-binding.js";
import type { StateBackend } from "../state/backend.js";
import { CommandSubmitter } from "./command-submitter.js";
import { Migrator } from "./migration/migrator.js";
import { ReplayCheck } from "./replay-check.js";
import { VersionedState } from "./versioned-state.js";

/** V8 marks these errors only by their messages. */
const MESSAGES: ReadonlySet<string> = new Set([
  "Maximum call stack size exceeded",
  "Array buffer allocation failed",
]);
const MAX_CAUSES = 8;

export class CommandEngine implements Engine, EngineStatus {
  readonly status: EngineStatus = this;
  readonly migrator: Migrator;
  readonly effects: ReplayCheck;
  readonly commandFormats: CommandFormats | undefined;
  readonly #snapshotRequest = Promise.withResolvers<void>();
  readonly needsSnapshot: Promise<void> = this.#snapshotRequest.promise;
  #setupSlices = 0;
  readonly #undeclaredNames = new Set<string>();

  constructor(
    readonly state: VersionedState,
    private readonly context: EngineContext,
  ) {
    this.migrator = new Migrator(state, context);
    this.effects = new ReplayCheck(state.backend.appliedIndex);
    this.commandFormats = context.machine.version === 1 ? undefined : this.migrator;
  }

  static async open(context: EngineContext): Promise<CommandEngine> {
    return new CommandEngine(await VersionedState.open(context), context);
  }

  get backend(): StateBackend<unknown> {
    return this.state.backend;
  }

  get definition(): Machine {
    return this.state.definition;
  }

  get applyProgress(): number {
    return this.migrator.progress + this.#setupSlices;
  }

  get isMigrating(): boolean {
    return this.migrator.isRunning;
  }

  get migrationFailure(): Error | undefined {
    return this.migrator.failure;
  }

  get hadUndeclaredNames(): boolean {
    return this.#undeclaredNames.size > 0;
  }

  connect(link: NodeLink): EngineBinding {
    return new EngineBinding(link, new CommandSubmitter(this.context.machine, this));
  }

  checkProposal(entry: MachineEntry): void {
    if (makesDatabase(entry)) throw notYetDatabase();
    this.migrator.check(entry);
    if (entry.kind === "migration") return;
    if (entry.kind === "setup" && this.#isOfOtherStorage(entry.payload))
      throw invalid("the caller's machine and the leader's keep their state in different kinds of storage");
    if (entry.kind !== "command") {
      if (
        entry.kind === "setup"
          ? isSupportedFormat(entry.format) && !isDatabaseFormat(entry.format)
          : entry.version <= this.definition.version
      )
        return;
      throw invalid("the entry enables a version or format that the leader does not support");
    }
    const since = this.context.machine.findCommand(entry.name)?.since;
    if (since === undefined) {
      throw invalid(
        `the leader's program does not define the command ${entry.name}. To add a command during a rolling upgrade, give it a \`since\` version`,
      );
    }
    if (since > this.backend.ledger.version) {
      throw new RaftNodeError(
        "proposalDropped",
        `command ${entry.name} needs ${machineVersionName(since)}, which is not enabled yet`,
      );
    }
  }

  apply(logged: Command): Uint8Array | Promise<Uint8Array> {
    const entry = decodeEntry(logged.data);
    switch (entry?.kind) {
      case "command":
        return this.#applyCommand(entry, logged);
      case "enableVersion":
        return this.#enable(entry.version);
      case "setup":
        return this.#setUpInSlices(entry, logged.index);
      case "migration":
        return this.#migrate(entry, logged.index);
      default:
        return Buffer.from(NOT_A_COMMAND);
    }
  }

  async restore(appliedIndex: LogIndex, { ledger, batches }: Snapshot): Promise<void> {
    await this.state.replace(this.context.machine.at(ledger.version), appliedIndex, batches);
    this.effects.restored(appliedIndex);
  }

  /** Warns once about each table or field that the state has, but the definition does not declare. */
  loaded(): void {
    this.backend.saveGuard = this.backend.ledger.isDatabase ? undefined : this.effects;
    // Any release of a database may leave a table out.
    if (this.backend.ledger.isDatabase) return;
    const names = this.backend.undeclaredNames?.().filter((name) => !this.#undeclaredNames.has(name)) ?? [];
    if (names.length === 0) return;
    for (const name of names) this.#undeclaredNames.add(name);
    this.context.logger.warn(
      { names, needsAction: true },
      `the state has data under ${names.map((name) => JSON.stringify(name)).join(", ")}, which this program does not declare. ` +
        "It is kept until the next migration. If this release was meant to convert it, roll back, and give the release `previous` and `migrate`",
    );
  }

  async close(): Promise<void> {
    await this.migrator.close().finally(() => this.state.close());
  }

  #applyCommand(entry: CommandEntry, logged: Command): Uint8Array {
    const { index, data } = logged;
    const { backend, context } = this;
    const { ledger } = backend;
    const namesParser = hasFeature(ledger.format, "parsedBy");
    // Before format 3, such an entry is no command.
    if (entry.parsedBy !== undefined && !namesParser) return Buffer.from(NOT_A_COMMAND);
    if (backend.initial?.isUnsaved() === true) this.#snapshotRequest.resolve();
    const command = this.definition.commands.get(entry.name);
    // Skipping the entry would leave this node with a different state from the nodes that know the command.
    if (command === undefined && context.machine.findCommand(entry.name) === undefined) {
      throw new WrongRelease(
        `the log contains the command ${entry.name} at index ${index}, which this program does not define. ` +
          "Start this node with a program that does. To add a command during a rolling upgrade, give it a `since` version",
      );
    }
    const { migratedTo = 1 } = ledger;
    if (namesParser && (entry.parsedBy ?? 1) !== migratedTo)
      return Buffer.from(ledger.recall(entry, index) ?? Outcome.outdated + migratedTo);
    let isChange = false;
    const { effectChecksum, entryChecksum = 0 } = backend;
    const text = ledger.once(entry, index, () => {
      if (command === undefined)
        return `${Outcome.invalid}version ${ledger.version} of the machine has no command ${entry.name}`;
      const run = (): string => execute(backend, command, entry.payload, index, context.logger);
      const first = context.metrics?.measure(command.name, run) ?? run();
      isChange = first[0] === Outcome.applied;
      return first;
    });
    const ofValues = isChange ? (backend.effectChecksum - effectChecksum) | 0 : 0;
    const ofEntries = isChange ? ((backend.entryChecksum ?? 0) - entryChecksum) | 0 : 0;
    this.effects.applied(logged, ofValues, ofEntries);
    const outcome = Buffer.from(text);
    if (isChange) backend.history.append({ index, now: ledger.nowMs, data, outcome });
    return outcome;
  }

  #enable(named: number): Uint8Array {
    const { ledger } = this.backend;
    const version = Math.max(ledger.version, named);
    this.#requireProgram(ledger.format, version);
    ledger.version = version;
    return Buffer.from(Outcome.applied);
  }

  async #migrate(entry: MigrationEntry, index: LogIndex): Promise<Uint8Array> {
    // The earlier commands of the batch may be flushed while the migration runs.
    this.backend.advance(index - 1n);
    await this.migrator.apply(entry, index);
    this.effects.willSave(index);
    this.loaded();
    return Buffer.from(Outcome.applied);
  }

  /** The entry that ends format 1 copies a state in memory. */
  #setUpInSlices(entry: SetupEntry, index: LogIndex): Uint8Array | Promise<Uint8Array> {
    const lane = Lane.of(this.context.clock, "background");
    const pause = (): Promise<void> => {
      this.#setupSlices += 1;
      return lane.next();
    };
    const outcome = runInSlices(this.#setUp(entry), { lane, pause });
    if (!(outcome instanceof Promise)) return outcome;
    this.backend.advance(index - 1n);
    return outcome.then((bytes) => {
      this.backend.advance(index);
      return bytes;
    });
  }

  *#setUp({ format, payload }: SetupEntry): Work<Uint8Array> {
    const { ledger, initial } = this.backend;
    this.#requireProgram(format, ledger.version);
    if (this.#isOfOtherStorage(payload))
      throw otherStorage(ledger.version, initial === undefined ? "memory" : "tables");
    // A node that did not know of the newer format yet has nothing to add.
    if (format < ledger.format) return Buffer.from(Outcome.applied);
    const record = initial?.prepare(payload.toString(), format);
    if (initial !== undefined && record === undefined) return Buffer.from(NOT_A_COMMAND);
    yield* record ?? [];
    ledger.format = format;
    this.loaded();
    return Buffer.from(Outcome.applied);
  }

  #requireProgram(format: number, version: number): void {
    requireProgramFor(this.context.machine, { format, version, migratedTo: this.backend.ledger.migratedTo });
  }

  /** Only a machine in memory describes an initial state. Later setup entries may come from before a migration. */
  #isOfOtherStorage(setup: Buffer): boolean {
    const { ledger, initial } = this.backend;
    return ledger.isBlank && (setup.length === 0) !== (initial === undefined);
  }
}

/**
 * Runs one logged command atomically, with the rules of the format that the log has enabled.
 * Returns the outcome. An exception fails only its command, because input can provoke one.
 * @throws RuntimeLimitExceeded if other replicas may not have met the exception
 */
function execute(
  backend: StateBackend<unknown>,
  command: CompiledCommand,
  payload: Buffer,
  index: LogIndex,
  logger: Logger,
): string {
  const { name } = command;
  const { nowMs: now, version, format } = backend.ledger;
  const isBounded = hasFeature(format, "boundedOutcomes");
  try {
    const input = command.input.decode(payload, hasFeature(format, "orderedInput"));
    const state = backend.begin(hasFeature(format, "commandBudget") ? new Budget() : Budget.UNLIMITED);
    const outcome = runHandler(
      (context) => runReplicated(() => command.apply(state, input, context)),
      { now, index, version },
      {
        encode: (result) => encodeValue(result, isBounded ? { maxLength: MAX_RESULT_LENGTH } : {}),
        // The details may be a part of the state, and show it without the handler's changes.
        onRejection: () => backend.rollback(),
      },
    );
    if (outcome[0] === Outcome.applied) backend.commit();
    return outcome;
  } catch (thrown) {
    backend.rollback();
    const limit = runtimeLimitIn(thrown);
    if (limit !== undefined)
      throw new RuntimeLimitExceeded(index, name, limit, !hasFeature(format, "runtimeLimits"));
    const message = reportFailure(logger, { command: name, index }, thrown);
    // The ledger of format 1 stores the message, so a replay must produce the same text.
    return (
      Outcome.failed + (isBounded ? message.slice(0, MAX_MESSAGE_LENGTH) : describeThrown(thrown, messageOf))
    );
  } finally {
    backend.end?.();
  }
}

/**
 * Recognises exceptions that depend on the process instead of the command. Stack frames shrink when a function is optimized, and free
 * memory differs between machines, so the same command can fail on one replica and succeed on another. Returns the runtime's error if it
 * was thrown, or is among the causes of what a handler has thrown instead.
 */
function runtimeLimitIn(thrown: unknown): Error | undefined {
  let error = thrown;
  for (let depth = 0; depth < MAX_CAUSES && types.isNativeError(error); depth += 1) {
    if (error.name === "RangeError" && MESSAGES.has(error.message)) return error;
    error = error.cause;
  }
  return undefined;
}
