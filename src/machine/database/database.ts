// The part of a typed state machine that makes it a database. The leader evaluates commands, and every replica applies their writes.

import { NO_BYTES } from "../../raft/core/messages.js";
import type { LogIndex } from "../../raft/core/types.js";
import { invalid, RaftNodeError } from "../../raft/runtime/errors.js";
import type { AppendPosition, Cancel, Command } from "../../raft/runtime/ports.js";
import { noSpace } from "../../raft/runtime/requests/request-errors.js";
import { emptyContext } from "../../util/async-context.js";
import { DATABASE_VERSION, formatWith, isSupportedFormat } from "../formats.js";
import { decodeEntry, type MachineEntry, Outcome } from "../ledger/entry-format.js";
import { DurableBackend } from "../state/durable-backend.js";
import { RecordKind } from "../state/records.js";
import type { ReplicaState } from "../state/replica-state.js";
import { requireSupportedFormat } from "../state/required-program.js";
import { callerOf } from "./caller-context.js";
import { type Catalog, CatalogReader, EMPTY_CATALOG } from "./catalog.js";
import { Evaluator, type EvaluatorParts } from "./evaluator.js";
import { MoveInGate } from "./move-in.js";
import type { DatabaseSchema } from "./schema.js";
import { SlowHandlers } from "./slow-handlers.js";
import { isUpkeep } from "./upkeep/commands.js";
import { decodeWrites, startsAsWrites, type WritesEntry } from "./writes-entry.js";

export class Database {
  readonly schema: DatabaseSchema;
  readonly slowHandlers: SlowHandlers;
  /** The catalog of the applied state. */
  catalog: Catalog = EMPTY_CATALOG;
  /** Only a node that leads needs one. */
  #evaluator: Evaluator | undefined;
  readonly #moveInGate: MoveInGate;
  readonly #listeners = new Set<() => void>();
  #onMoveIn: ((index: LogIndex) => void) | undefined;
  readonly #movedIn = new Promise<LogIndex>((resolve) => {
    this.#onMoveIn = resolve;
  });
  #needsCompaction = false;

  constructor(
    private readonly state: ReplicaState,
    private readonly parts: Omit<EvaluatorParts, "backend" | "slowHandlers">,
  ) {
    this.schema = parts.schema;
    this.slowHandlers = new SlowHandlers(parts.clock, parts.logger);
    this.#moveInGate = new MoveInGate(state);
    if (state.machine.isOnlyDatabase) this.#onMoveIn = undefined;
    this.replaced();
  }

  /** False until the log has made the state a database. Before that, it is blank or belongs to `previous`. */
  get isActive(): boolean {
    return this.state.backend.ledger.isDatabase;
  }

  /** Whether `previous` still applies. */
  get needsMoveIn(): boolean {
    return !this.isActive && !this.state.machine.isOnlyDatabase;
  }

  /** Whether this node, or a new member that gets its log, could still apply a command of `previous`. */
  get needsPrevious(): boolean {
    return this.needsMoveIn || this.#needsCompaction;
  }

  /** Counts the rows that this node's handlers have inserted where a build or a backfill has yet to go. */
  get insertedAhead(): number {
    return this.#evaluator?.insertedAhead ?? 0;
  }

  /** Calls `compact` with the index at which the state has become a database, if this release has `previous`. */
  afterMoveIn(compact: (upTo: LogIndex) => Promise<void>): void {
    void this.#movedIn.then(compact).then(() => {
      this.#needsCompaction = false;
    });
  }

  /** Calls the listener whenever the catalog may have changed. */
  watch(listener: () => void): Cancel {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /**
   * Returns false if the entry is for `previous` to check. A command is checked when it is evaluated.
   * @throws RaftNodeError if this release could not apply the entry
   */
  accepts(entry: MachineEntry): boolean {
    if (entry.kind === "setup" && entry.format >= formatWith("database"))
      return isSupportedFormat(entry.format);
    if (this.isActive || (entry.kind === "command" && entry.parsedBy === DATABASE_VERSION)) return true;
    if (!this.state.machine.isOnlyDatabase) return false;
    throw invalid(
      "the leader runs a database, and the caller another kind of machine: give the database `previous`",
    );
  }

  /** See `StateMachine.evaluate`. */
  evaluate(data: Uint8Array, position: AppendPosition): Uint8Array | Promise<void> {
    if (startsAsWrites(data)) throw invalid("only the leader can create an entry with writes");
    const request = decodeEntry(data);
    if (request?.kind !== "command" || request.parsedBy !== DATABASE_VERSION) {
      if (position.mustNotGrow === true) throw noSpace("full");
      if (request !== undefined && this.needsMoveIn) this.#moveInGate.admit(request, data, position);
      return data;
    }
    if (!this.isActive) throw new RaftNodeError("proposalDropped", "the state is not a database yet");
    this.#evaluator ??= new Evaluator({
      ...this.parts,
      backend: this.#backend,
      slowHandlers: this.slowHandlers,
    });
    const caller = isUpkeep(request.name) ? undefined : callerOf(data);
    const evaluator = this.#evaluator;
    return (caller ?? emptyContext()).runInAsyncScope(() => evaluator.evaluate(request, data, position));
  }

  /** Returns the outcome, or undefined if the bytes are no entry. It runs none of the user's code. */
  apply(logged: Command): Uint8Array | undefined {
    const writes = decodeWrites(logged.data);
    if (writes !== undefined) return Buffer.from(this.#applyWrites(writes, logged));
    const entry = decodeEntry(logged.data);
    if (entry?.kind === "setup") requireSupportedFormat(entry.format);
    // The entries that enable an earlier format or a version have nothing to add.
    if (entry?.kind !== "command") return entry && Buffer.from(Outcome.applied);
    // The leader has not run this command, because it is a repetition or was meant for `previous`.
    return Buffer.from(this.#backend.ledger.once(entry, logged.index, () => Outcome.stale));
  }

  #applyWrites(entry: WritesEntry, { index, data }: Command): string {
    const backend = this.#backend;
    const { ledger } = backend;
    const { command, changes } = entry;
    return ledger.once(command, index, () => {
      if (entry.base !== ledger.lastWrites || entry.index !== index) return Outcome.stale;
      ledger.lastWrites = entry.id;
      backend.write(changes);
      if (isChange(entry)) backend.history.append({ index, now: command.timeMs, data, outcome: NO_BYTES });
      if (isUpkeep(command.name)) this.#catalogChanged();
      return entry.outcome;
    });
  }

  /** Call it after a batch of entries. */
  applied(): void {
    this.#evaluator?.applied();
  }

  /** Call it when a snapshot, a migration or a setup entry has replaced the state. */
  replaced(): void {
    const { database } = this.state.backend.ledger;
    if (database !== undefined && this.#onMoveIn !== undefined) {
      this.#needsCompaction = true;
      this.#onMoveIn(database.index);
      this.#onMoveIn = undefined;
    }
    this.#catalogChanged();
  }

  #catalogChanged(): void {
    this.catalog = this.isActive ? new CatalogReader(this.#backend.records).read() : EMPTY_CATALOG;
    for (const listener of this.#listeners) listener();
  }

  get #backend(): DurableBackend {
    const { backend } = this.state;
    if (backend instanceof DurableBackend) return backend;
    throw new TypeError("the state of a database must be in tables");
  }
}

/** The change feed shows an upkeep entry only if a backfill has written rows in it. */
function isChange({ command, outcome, changes }: WritesEntry): boolean {
  if (outcome[0] !== Outcome.applied) return false;
  return !isUpkeep(command.name) || changes.some(([key]) => key[0] === RecordKind.table);
}
