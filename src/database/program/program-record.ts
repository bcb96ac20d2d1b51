// Keeps the record of the program that a replica's state needs, in its folder and in its snapshots.

import type { Logger } from "../../util/logger.js";
import { hasFeature } from "../formats.js";
import { Ledger } from "../ledger/ledger.js";
import type { Machine } from "../machine.js";
import { RecordKind, type StateRecord } from "../records.js";
import type { PinnedRecords, StateBackend } from "../state/backend.js";
import type { RecordBatches } from "../state/record-store.js";
import {
  type ProgramFile,
  parseProgram,
  programOf,
  type RequiredProgram,
  requireProgram,
  requireProgramFor,
} from "./required-program.js";

/** A snapshot whose state this program can continue. */
export interface Snapshot {
  /** It has only the header. */
  readonly ledger: Ledger;
  readonly batches: RecordBatches;
}

export class ProgramRecord {
  #recorded: RequiredProgram | undefined;

  /** @throws WrongRelease */
  constructor(
    private readonly replica: {
      readonly machine: Machine;
      readonly dir: string | undefined;
      readonly logger: Logger;
    },
    private readonly file: ProgramFile | undefined,
  ) {
    this.#recorded = parseProgram(file?.read());
    if (this.#recorded !== undefined) requireProgram(replica.machine, this.#recorded);
  }

  /** Records which program the state needs, unless it is still being replayed up to an earlier record. */
  update(ledger: Ledger): void {
    const recorded = this.#recorded;
    // In format 1, nothing may have confirmed that this program has the right kind of storage.
    if (!hasFeature(ledger.format, "recordedSetup") || ledger.version < (recorded?.version ?? 1)) return;
    const isNew =
      recorded === undefined || ledger.version > recorded.version || ledger.format > recorded.format;
    if (!isNew) return;
    const { machine, dir, logger } = this.replica;
    this.#recorded = programOf(machine, ledger);
    try {
      this.file?.write(`${JSON.stringify(this.#recorded)}\n`);
    } catch (error) {
      logger.warn({ dir, error }, "the version of the machine could not be recorded");
    }
  }

  /** Pins the records of a snapshot. They name the program, because a new or restored replica has no record of its own. */
  async pin(backend: StateBackend<unknown>): Promise<PinnedRecords> {
    const program = hasFeature(backend.ledger.format, "programRecord") ? this.#recorded : undefined;
    const pinned = await backend.pin();
    function* records(): Generator<StateRecord> {
      if (program !== undefined) yield [RecordKind.program, JSON.stringify(program)];
      yield* pinned.records;
    }
    return { records: records(), release: pinned.release };
  }

  /**
   * Reads a snapshot up to its header, which precedes the state. The returned batches start at the beginning, without the program.
   * @throws WrongRelease
   */
  async admit(records: AsyncIterableIterator<readonly StateRecord[]>): Promise<Snapshot> {
    const seen: (readonly StateRecord[])[] = [];
    let program: RequiredProgram | undefined;
    for (let next = await records.next(); next.done !== true; next = await records.next()) {
      const [kind, text] = next.value[0] ?? [];
      if (kind === RecordKind.program) program = parseProgram(text);
      seen.push(kind === RecordKind.program ? next.value.slice(1) : next.value);
      if (next.value.some(([key]) => key >= RecordKind.header)) break;
    }
    const ledger = new Ledger(false);
    ledger.load(seen.at(-1)?.filter(([key]) => key === RecordKind.header) ?? []);
    requireProgramFor(this.replica.machine, ledger);
    if (program !== undefined && program.version >= (this.#recorded?.version ?? 1))
      requireProgram(this.replica.machine, program);
    async function* batches(): RecordBatches {
      yield* seen.splice(0);
      yield* records;
    }
    return { ledger, batches: batches() };
  }
}
