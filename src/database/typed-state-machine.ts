// Runs a machine definition as the runtime's StateMachine. It has what all engines share: batches, snapshots and change feeds.

import { RuntimeLimitExceeded } from "../protocol/apply-errors.js";
import type { LogIndex } from "../raft/core/types.js";
import type { CommandEffects, MachineHooks, StateOwner } from "../raft/runtime/ports/machine-hooks.js";
import type {
  Command,
  CommandFormats,
  StateContents,
  StateMachine,
  StateMachineSnapshot,
} from "../raft/runtime/ports/state-machine.js";
import { TaskHealth } from "../raft/tasks/task-health.js";
import { emptyContext } from "../util/async-context.js";
import { heldBytesOf } from "../util/bytes.js";
import { Lane } from "../util/lane.js";
import type { MachineTypes } from "./definition.js";
import type { Database } from "./engine/database.js";
import type { Engine, EngineContext, SliceClock } from "./engine-port.js";
import type { ChangeHistory } from "./feed/change-history.js";
import { OpenFeeds } from "./feed/open-feeds.js";
import { hasFeature } from "./formats.js";
import { decodeEntry } from "./ledger/entry-format.js";
import type { Ledger } from "./ledger/ledger.js";
import { decodeWrites } from "./ledger/writes-entry.js";
import type { Machine } from "./machine.js";
import type { CommandMetrics } from "./metrics/command-metrics.js";
import type { ProgramRecord } from "./program/program-record.js";
import { copyResult, encodeResult } from "./protocol/values/plain-data.js";
import type { StateBackend } from "./state/backend.js";
import { needsSetup, setupEntry } from "./state/setup-entry.js";
import { readRecords, writeRecords } from "./state/snapshot-body.js";
import { OpenViews } from "./views/open-views.js";

type AnyEngine = Engine & { readonly database?: Database };

/** The state of a machine on one node. */
export class TypedStateMachine<Types extends MachineTypes = MachineTypes>
  implements StateMachine, MachineHooks, AsyncDisposable
{
  readonly machine: Machine<Types>;
  readonly reuseRestoreBuffer = true;
  readonly usesEvaluateHook = true;
  readonly evaluatesWhenFull = true;
  readonly evaluate: StateMachine["evaluate"];
  readonly commandFormats: CommandFormats | undefined;
  /** @internal */
  readonly clock: SliceClock;
  /** @internal */
  readonly feeds: OpenFeeds = new OpenFeeds(this);
  /** @internal Undefined if the machine replicates commands. */
  readonly database: Database | undefined;
  /** @internal The failures of the `whileLeader` tasks of this replica. */
  readonly leaderTasks = new TaskHealth();
  /** @internal Resolves if the log lacks the initial values of the state, so that a snapshot should save it. */
  readonly needsSnapshot: Promise<void>;
  /** @internal */
  readonly engine: Engine;
  /** @internal Undefined unless the machine has views. */
  readonly views: OpenViews | undefined;
  readonly #context: EngineContext;
  readonly #program: ProgramRecord;
  #onFailure: ((error: Error) => void) | undefined;

  /** @internal */
  constructor(machine: Machine<Types>, engine: AnyEngine, context: EngineContext, program: ProgramRecord) {
    this.machine = machine;
    this.engine = engine;
    this.#context = context;
    this.#program = program;
    this.clock = context.clock;
    this.database = engine.database;
    const schema = engine.database?.schema;
    this.views = schema?.views?.size ? new OpenViews(schema, context.clock, context.logger) : undefined;
    this.evaluate = engine.evaluate?.bind(engine);
    this.commandFormats = engine.commandFormats;
    this.needsSnapshot = engine.status?.needsSnapshot ?? new Promise(() => {});
    this.#loaded();
  }

  get #backend(): StateBackend<Types["state"]> {
    return this.engine.backend;
  }

  /** The live state on this node. Do not change it: only this replica would have the change. */
  get state(): Types["tables"] & Types["state"] {
    return this.#backend.state;
  }

  /** The index of the last log entry that the state contains. */
  get appliedIndex(): LogIndex {
    return this.#backend.appliedIndex;
  }

  /** Raw bytes can look like any entry, and the caller may run a newer program. */
  checkProposal(data: Uint8Array): void {
    const entry = decodeEntry(data);
    if (entry !== undefined) this.engine.checkProposal(entry);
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
        const outcome = this.engine.apply(command);
        if (outcome instanceof Promise) {
          const rest = commands.slice(outcomes.length + 1);
          // If a later command threw, these outcomes would be lost.
          const returnsEarly = rest.length > 0 && maxResultBytes !== undefined;
          return outcome.then(async (last) => {
            // A migration may have replaced the backend.
            this.#backend.failure?.watch(this.#onFailure);
            this.#program.update(this.#backend.ledger);
            return [...outcomes, last, ...(returnsEarly ? [] : await this.apply(rest, appliedIndex))];
          });
        }
        outcomes.push(outcome);
        bytes += heldBytesOf(outcome);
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
    this.engine.applied?.();
    this.#program.update(this.#backend.ledger);
    this.feeds.publish();
    return outcomes;
  }

  /** @internal Runs a query, and returns a copy of its result. */
  runQuery<Result>(query: (state: unknown) => Result): Result {
    const backend = this.#backend;
    return backend.runQuery === undefined ? copyResult(this.#queryTables(query)) : backend.runQuery(query);
  }

  /** @internal Runs a query, and returns the stored form of its result. */
  runQueryAsText(query: (state: unknown) => unknown): string {
    const backend = this.#backend;
    return encodeResult(backend.runQuery === undefined ? this.#queryTables(query) : backend.runQuery(query));
  }

  #queryTables<Result>(query: (state: unknown) => Result): Result {
    try {
      return query(this.#backend.state);
    } finally {
      // The query may have caught or wrapped the error of the storage.
      this.#backend.failure?.requireNone();
    }
  }

  async snapshot(): Promise<StateMachineSnapshot> {
    const { appliedIndex } = this;
    this.engine.status?.effects.willSave(appliedIndex);
    const options = { clock: this.clock, splitsState: hasFeature(this.ledger.format, "splitState") };
    const { records, release } = await this.#program.pin(this.#backend);
    return {
      appliedIndex,
      awaitsChunks: true,
      write: (sink) => writeRecords(records, sink, options),
      release,
    };
  }

  /** @internal */
  bodyAfterJump(body: AsyncIterable<Uint8Array>): AsyncIterable<Uint8Array> {
    return body;
  }

  async restore(appliedIndex: LogIndex, body: AsyncIterable<Uint8Array>): Promise<void> {
    const records = readRecords(body);
    try {
      await this.engine.restore(appliedIndex, await this.#program.admit(records));
    } finally {
      await records.return(undefined);
    }
    this.#loaded();
    this.feeds.publish();
  }

  watchStateFailure(listener: (error: Error) => void): void {
    this.#onFailure = listener;
    this.#backend.failure?.watch(listener);
  }

  #loaded(): void {
    this.#backend.failure?.watch(this.#onFailure);
    this.#program.update(this.#backend.ledger);
    this.engine.loaded();
  }

  async compactFile(): Promise<void> {
    await this.#backend.compactFile?.();
  }

  close(): Promise<void> {
    return this.engine.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  commandName(data: Uint8Array): string | undefined {
    const entry = decodeWrites(data)?.command ?? decodeEntry(data);
    return entry?.kind === "command" ? entry.name : undefined;
  }

  contents(): StateContents | Promise<StateContents | undefined> {
    return this.#backend.contents(this.definition.version, this.clock);
  }

  get changeChecksum(): number {
    return this.#backend.changeChecksum;
  }

  /** @internal */
  get effects(): CommandEffects | undefined {
    return this.ledger.isDatabase ? undefined : this.engine.status?.effects;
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
    return this.feeds.size > 0 || (this.views !== undefined && this.views.readers.size > 0);
  }

  get applyProgress(): number {
    return (this.engine.status?.applyProgress ?? 0) + this.feeds.waits;
  }

  /** @internal An embedded node sets it. Without it, applying a command reads no clock. */
  get commandMetrics(): Pick<CommandMetrics, "measure" | "record"> | undefined {
    return this.#context.metrics;
  }

  set commandMetrics(metrics: Pick<CommandMetrics, "measure" | "record"> | undefined) {
    this.#context.metrics = metrics;
  }

  /** @internal The part of the replicated state that belongs to the library. */
  get ledger(): Readonly<
    Pick<Ledger, "format" | "nowMs" | "isBlank" | "isDatabase" | "isNewDatabase" | "findKey" | "knows">
  > {
    return this.#backend.ledger;
  }

  /** @internal A migration replaces it together with the state. */
  get history(): ChangeHistory {
    return this.#backend.history;
  }

  /** The definition that applies now: `machine`, or a previous one until the state has been migrated. */
  get definition(): Machine {
    return this.engine.definition;
  }

  get isMigrating(): boolean {
    return this.engine.status?.isMigrating === true;
  }

  /** Why the last migration that this node tried as the leader has failed. */
  get migrationFailure(): Error | undefined {
    return this.engine.status?.migrationFailure;
  }

  /**
   * Whether the state has had a table or a top-level field that only other releases declare, since it was opened.
   * @internal
   */
  get hadUndeclaredNames(): boolean {
    return this.engine.status?.hadUndeclaredNames === true;
  }

  /** @internal Whether a setup entry of this format would change anything. */
  needsSetup(format: number): boolean {
    return needsSetup(this.#backend, format);
  }

  /** @internal Returns the entry that enables a format and records the initial state. `createReplica` proposes it. */
  setupEntry(format: number, withValues: boolean): Uint8Array {
    return setupEntry(this.#backend, format, withValues);
  }
}
