// Opens the backend that holds the state of a replica, and replaces it when a snapshot or a migration brings a state of another shape.

import { existsSync } from "node:fs";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import type { LogIndex } from "../core/types.js";
import type { StateBackend } from "./backend.js";
import { ChangeHistory } from "./change-history.js";
import { DurableBackend } from "./durable/durable-backend.js";
import { MemoryRecordStore } from "./durable/memory-record-store.js";
import type { RecordBatches, RecordStore } from "./durable/record-store.js";
import { Ledger } from "./ledger/ledger.js";
import type { Machine } from "./machine.js";
import { inBatches, RecordKind, type StateRecord } from "./records.js";

export class ReplicaState {
  /** It stays open once it exists, because all definitions with tables share one file. */
  #durable: StateBackend<unknown> | undefined;

  private constructor(
    readonly machine: Machine,
    readonly dir: string | undefined,
    public backend: StateBackend<unknown>,
  ) {
    if (backend instanceof DurableBackend) this.#durable = backend;
  }

  static async open(machine: Machine, dir: string | undefined): Promise<ReplicaState> {
    const history = new ChangeHistory(machine.changeHistory);
    const { openMemory, openCustom } = machine.at(1).storage;
    if (openCustom !== undefined)
      return new ReplicaState(machine, dir, await openCustom(() => openStore(dir)));
    const mayHaveFile = machine.storage.tables !== undefined && dir !== undefined && existsSync(dir);
    if (mayHaveFile) await rm(draftFolder(dir), { recursive: true, force: true });
    if (openMemory !== undefined && !mayHaveFile) return new ReplicaState(machine, dir, openMemory(history));
    const durable = await openDurable(machine, dir, history);
    if (openMemory === undefined || durable.appliedIndex > 0n) return new ReplicaState(machine, dir, durable);
    // The move from memory to tables was interrupted.
    await durable.close();
    return new ReplicaState(machine, dir, openMemory(history));
  }

  /** The definition whose handlers and queries fit the state. */
  get definition(): Machine {
    return this.machine.at(this.backend.ledger.version);
  }

  /** Replaces the state atomically. Readers see the old one until then. */
  async restore(appliedIndex: LogIndex, records: RecordBatches): Promise<void> {
    const iterator = records[Symbol.asyncIterator]();
    try {
      const { version, batches } = await peekVersion(iterator);
      const backend = await this.#backendFor(this.machine.at(version));
      backend.owner = this.backend.owner;
      await backend.restore(appliedIndex, batches);
      this.backend = backend;
    } finally {
      await iterator.return?.();
    }
  }

  async close(): Promise<void> {
    await this.#durable?.close();
  }

  async #backendFor(definition: Machine): Promise<StateBackend<unknown>> {
    if (definition === this.definition) return this.backend;
    const { history } = this.backend;
    const { openMemory } = definition.storage;
    if (openMemory === undefined) {
      this.#durable ??= await openDurable(this.machine, this.dir, history);
      return this.#durable;
    }
    // A replica that adopts an older state must not find its former tables at the next start.
    await this.#durable?.restore(0n, inBatches([]));
    return openMemory(history);
  }
}

/** Returns the folder in which a migration builds its tables. */
export function draftFolder(dir: string): string {
  return join(dir, "migration");
}

export async function openStore(dir: string | undefined): Promise<RecordStore> {
  if (dir === undefined) return new MemoryRecordStore();
  // The import is dynamic so that raft-node/testing loads no native code.
  const { LmdbRecordStore } = await import("./durable/lmdb-record-store.js");
  return LmdbRecordStore.open(dir);
}

async function openDurable(
  machine: Machine,
  dir: string | undefined,
  history: ChangeHistory,
): Promise<StateBackend<unknown>> {
  return new DurableBackend(
    (version) => machine.at(version).storage.tables ?? [],
    await openStore(dir),
    history,
  );
}

/** Reads up to the header, which only the change history precedes. The returned batches start at the beginning. */
async function peekVersion(
  iterator: AsyncIterator<readonly StateRecord[]>,
): Promise<{ readonly version: number; readonly batches: RecordBatches }> {
  const seen: (readonly StateRecord[])[] = [];
  for (let next = await iterator.next(); next.done !== true; next = await iterator.next()) {
    seen.push(next.value);
    if (next.value.some(([key]) => key >= RecordKind.header)) break;
  }
  const ledger = new Ledger(false);
  ledger.load(seen.at(-1)?.filter(([key]) => key === RecordKind.header) ?? []);
  async function* batches(): RecordBatches {
    yield* seen.splice(0);
    yield* { [Symbol.asyncIterator]: () => iterator };
  }
  return { version: ledger.version, batches: batches() };
}
