// Opens the backend that holds the state of a replica, and replaces it when a snapshot or a migration brings a state of another shape.

import { existsSync } from "node:fs";
import { join } from "node:path";
import type { LogIndex } from "../../raft/core/types.js";
import type { EngineContext } from "../engine-port.js";
import { ChangeHistory } from "../feed/change-history.js";
import type { Machine } from "../machine.js";
import { inBatches } from "../records.js";
import type { StateBackend } from "../state/backend.js";
import { DurableBackend } from "../state/durable-backend.js";
import { openStore } from "../state/open-store.js";
import { MACHINE_FILE, type RecordBatches } from "../state/record-store.js";
import { openTables, type RecordAccess } from "../tables/table.js";

export type OpenTables = (definition: Machine, records: RecordAccess) => DurableBackend["state"];

const plainTables: OpenTables = ({ storage }, records) => openTables(storage.tables ?? [], records);

export class VersionedState {
  /** It stays open once it exists, because all definitions with tables share one file. */
  durable: DurableBackend | undefined;

  private constructor(
    private readonly context: EngineContext,
    private readonly tablesOf: OpenTables,
    public backend: StateBackend<unknown>,
  ) {
    if (backend instanceof DurableBackend) this.durable = backend;
  }

  static async open(context: EngineContext, tablesOf: OpenTables = plainTables): Promise<VersionedState> {
    return new VersionedState(context, tablesOf, await openBackend(context, tablesOf));
  }

  /** The definition whose handlers and queries fit the state. */
  get definition(): Machine {
    return this.context.machine.at(this.backend.ledger.version);
  }

  /** Replaces the state atomically with one of this definition. Readers see the old one until then. */
  async replace(definition: Machine, appliedIndex: LogIndex, batches: RecordBatches): Promise<void> {
    const backend = await this.#backendFor(definition);
    backend.owner = this.backend.owner;
    await backend.restore(appliedIndex, batches, this.context.clock);
    this.backend = backend;
  }

  async close(): Promise<void> {
    await this.durable?.close();
  }

  async #backendFor(definition: Machine): Promise<StateBackend<unknown>> {
    if (definition === this.definition) return this.backend;
    const { machine, clock } = this.context;
    const { openMemory } = definition.storage;
    if (openMemory === undefined) {
      this.durable ??= await openDurable(this.context, this.tablesOf);
      return this.durable;
    }
    // A replica that adopts an older state must not find its former tables at the next start.
    await this.durable?.restore(0n, inBatches([], clock), clock);
    // Feeds read the old history until the new state takes over.
    return openMemory(new ChangeHistory(machine.changeHistory));
  }
}

async function openBackend(context: EngineContext, tablesOf: OpenTables): Promise<StateBackend<unknown>> {
  const { machine, dir } = context;
  const { openMemory } = machine.at(1).storage;
  if (openMemory === undefined) return openDurable(context, tablesOf);
  if (machine.storage.tables !== undefined && dir !== undefined && existsSync(join(dir, MACHINE_FILE))) {
    const durable = await openDurable(context, tablesOf);
    if (machine.at(durable.ledger.version).storage.tables !== undefined) return durable;
    // No migration has filled the file: it was interrupted, or a release without `previous` has created the file.
    await durable.close();
  }
  return openMemory(new ChangeHistory(machine.changeHistory));
}

async function openDurable(
  { machine, dir, logger }: EngineContext,
  tablesOf: OpenTables,
): Promise<DurableBackend> {
  return new DurableBackend(
    (records, { version }) => tablesOf(machine.at(version), records),
    await openStore(dir),
    new ChangeHistory(machine.changeHistory),
    logger,
  );
}
