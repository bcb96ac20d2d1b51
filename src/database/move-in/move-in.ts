// Runs a database that has `previous`: with the engine that replicates commands until an entry makes the state a database, and
// with the one that replicates writes from then on. The members agree on that entry as on a last version of `previous`.

import type { LogIndex } from "../../raft/core/types.js";
import type {
  AppendPosition,
  Command,
  CommandFormats,
  FormatProposer,
} from "../../raft/runtime/ports/state-machine.js";
import { CommandEngine } from "../command-machines/command-engine.js";
import { VersionedState } from "../command-machines/versioned-state.js";
import { Database } from "../engine/database.js";
import { DatabaseBinding } from "../engine/database-binding.js";
import { DatabaseEngine } from "../engine/database-engine.js";
import { openDatabaseTables } from "../engine/database-table.js";
import { DatabaseSubmitter } from "../engine/requests/database-submitter.js";
import { encodeBeginning, isForDatabase, makesDatabase, requestIn } from "../engine/requests/proposals.js";
import { SlowHandlers } from "../engine/slow-handlers.js";
import type { Engine, EngineContext, EngineStatus } from "../engine-port.js";
import { decodeEntry, type MachineEntry, Outcome } from "../ledger/entry-format.js";
import type { DatabaseSchema, Machine } from "../machine.js";
import type { Snapshot } from "../program/program-record.js";
import { otherStorage } from "../program/required-program.js";
import { inBatches } from "../records.js";
import type { NodeLink } from "../sending/command-request.js";
import type { StateBackend } from "../state/backend.js";
import { openTables } from "../tables/table.js";
import { MoveInGate } from "./gate.js";
import { MoveInSubmitter } from "./move-in-submitter.js";
import { discardPreviousLog } from "./previous-log.js";

export class MoveIn implements Engine {
  readonly status: EngineStatus;
  readonly commandFormats: CommandFormats;
  readonly #gate = new MoveInGate(this);
  #next: DatabaseEngine | undefined;
  #onMoved: (index: LogIndex) => void = () => {};
  /** Resolves with the index at which the state has become a database. */
  readonly #movedAt = new Promise<LogIndex>((resolve) => {
    this.#onMoved = resolve;
  });
  #isLogDiscarded = false;

  private constructor(
    readonly database: Database,
    private readonly previous: CommandEngine,
    private readonly context: EngineContext,
  ) {
    this.status = previous.status;
    this.commandFormats = previous.migrator;
    previous.migrator.shortcut = (target, leader) => this.#shortcut(target, leader);
  }

  static async open(schema: DatabaseSchema, context: EngineContext): Promise<MoveIn> {
    const { machine, clock, logger } = context;
    const database = new Database(schema, new SlowHandlers(clock, logger));
    const state = await VersionedState.open(context, (definition, records) =>
      definition === machine
        ? openDatabaseTables(schema, records, database.localGaps)
        : openTables(definition.storage.tables ?? [], records),
    );
    return new MoveIn(database, new CommandEngine(state, context), context);
  }

  get backend(): StateBackend<unknown> {
    return this.previous.backend;
  }

  get definition(): Machine {
    return this.previous.definition;
  }

  /** Undefined while `previous` applies. A snapshot can take the state in either direction. */
  get #moved(): DatabaseEngine | undefined {
    const { backend, durable } = this.previous.state;
    if (!backend.ledger.isDatabase || durable === undefined) return undefined;
    this.#next ??= new DatabaseEngine(this.database, durable, this.context);
    return this.#next;
  }

  connect(link: NodeLink): DatabaseBinding {
    const { database, previous, context } = this;
    const next = new DatabaseSubmitter(database, link.port.node);
    const submitter = new MoveInSubmitter(context.machine, previous, next, link.port);
    const binding = new DatabaseBinding(database, link, submitter);
    void this.#movedAt.then(async (index) => {
      await discardPreviousLog(this, link, index);
      this.#isLogDiscarded = true;
      database.needsPrevious = database.needsMoveIn;
    });
    return binding;
  }

  checkProposal(entry: MachineEntry): void {
    if (isForDatabase(entry) || this.#moved !== undefined) this.previous.migrator.check(entry);
    else this.previous.checkProposal(entry);
  }

  evaluate(data: Uint8Array, position: AppendPosition): Uint8Array | Promise<void> {
    const moved = this.#moved;
    if (moved !== undefined) return moved.evaluate(data, position);
    if (requestIn(data, position, false) === undefined) this.#gate.admit(data, position);
    return data;
  }

  apply(logged: Command): Uint8Array | Promise<Uint8Array> {
    const moved = this.#moved;
    if (moved !== undefined) return moved.apply(logged);
    const entry = decodeEntry(logged.data);
    const outcome =
      entry !== undefined && makesDatabase(entry) ? this.#adopt(logged.index) : this.previous.apply(logged);
    if (!(outcome instanceof Promise)) return outcome;
    return outcome.then((bytes) => {
      this.loaded();
      return bytes;
    });
  }

  applied(): void {
    this.#next?.applied();
  }

  restore(appliedIndex: LogIndex, snapshot: Snapshot): Promise<void> {
    return this.previous.restore(appliedIndex, snapshot);
  }

  loaded(): void {
    const { database } = this;
    const origin = this.backend.ledger.database;
    database.needsMoveIn = origin === undefined;
    database.needsPrevious = database.needsMoveIn || !this.#isLogDiscarded;
    if (origin === undefined) database.publish(undefined);
    else this.#onMoved(origin.index);
    (this.#moved ?? this.previous).loaded();
  }

  close(): Promise<void> {
    return this.previous.close();
  }

  /** Proposes the entry that makes the state a database without a migration, if that is possible. */
  #shortcut({ migrate }: Machine, leader: FormatProposer): Promise<unknown> | undefined {
    // Commands need not wait: those behind the entry have no effect, and are sent to the database again.
    if (migrate === undefined) return this.#gate.moveIn(leader);
    return leader.hasMemberWithoutPrevious === true && this.backend.ledger.isBlank
      ? leader.propose(encodeBeginning())
      : undefined;
  }

  /** Makes the state a database, with the tables that it has. A state in memory has none, and must be blank. */
  #adopt(index: LogIndex): Uint8Array | Promise<Uint8Array> {
    const { machine, clock } = this.context;
    const { state } = this.previous;
    const { backend, durable } = state;
    const { ledger } = backend;
    const outcome = Buffer.from(Outcome.applied);
    if (backend === durable) {
      durable.becomeDatabase(index);
      this.loaded();
      return outcome;
    }
    if (!ledger.isBlank) throw otherStorage(ledger.version, "tables");
    const records = ledger.recordsAfterMigration(machine.since, { index, hasMovedIn: false });
    return state.replace(machine, index, inBatches(records, clock)).then(() => outcome);
  }
}
