// Reads the rows of a database from a snapshot, in constant memory and without the application's code.

import { isSupportedFormat } from "../../database/formats.js";
import { Ledger } from "../../database/ledger/ledger.js";
import { needsDatabase, parseProgram } from "../../database/program/required-program.js";
import { RecordKind, type StateRecord } from "../../database/records.js";
import { readRecords, startsAsRecords } from "../../database/state/snapshot-body.js";

/** The rows of a larger slice outlive the young generation of the heap, which doubles the memory in use. */
const SLICE_BYTES = 64 * 1024;

export interface DatabaseContents {
  /** The time of the latest command. Undefined if there has been none. */
  readonly time: Date | undefined;
  /** The number of rows in each table. A table without rows leaves no trace in a snapshot. */
  readonly tables: ReadonlyMap<string, number>;
}

/** The snapshot may be intact, but holds no database that this version can read. The message continues a sentence about it. */
export class NoDatabase extends Error {
  override readonly name = "NoDatabase";

  constructor(
    message = "holds no database, or one that has had no command yet: only a state of defineDatabase has rows to export",
  ) {
    super(message);
  }
}

/** One pass over the body of a snapshot. */
export class DatabaseScan {
  readonly #tables = new Map<string, number>();
  readonly #header: StateRecord[] = [];

  /** It is complete once `rows` has ended. */
  get contents(): DatabaseContents {
    const ledger = new Ledger(false);
    ledger.load(this.#header);
    return { time: ledger.nowMs === 0 ? undefined : new Date(ledger.nowMs), tables: this.#tables };
  }

  /**
   * Yields the records of one table in key order. It reads the whole body, because only then is the checksum known.
   * @throws NoDatabase
   */
  async *rows(body: AsyncIterable<Uint8Array>, table?: string): AsyncGenerator<StateRecord[]> {
    let isFirst = true;
    for await (const records of readRecords(slicesOf(body))) {
      const rows: StateRecord[] = [];
      for (const record of records) {
        if (isFirst) requireDatabase(record);
        isFirst = false;
        const [key] = record;
        if (key === RecordKind.header) this.#header.push(record);
        if (key[0] !== RecordKind.table) continue;
        const name = key.slice(RecordKind.table.length, key.indexOf("\0"));
        this.#tables.set(name, (this.#tables.get(name) ?? 0) + 1);
        if (name === table) rows.push(record);
      }
      yield rows;
    }
  }
}

/** @throws NoDatabase unless a typed machine has written the body */
async function* slicesOf(body: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let hasBegun = false;
  for await (const chunk of body) {
    if (!hasBegun && !startsAsRecords(chunk)) break;
    hasBegun = true;
    for (let at = 0; at < chunk.length; at += SLICE_BYTES) yield chunk.subarray(at, at + SLICE_BYTES);
  }
  if (!hasBegun) throw new NoDatabase();
}

/** The first record of a database's snapshot names its format. */
function requireDatabase([key, text]: StateRecord): void {
  const program = key === RecordKind.program ? parseProgram(text) : undefined;
  if (program === undefined || !needsDatabase(program)) throw new NoDatabase();
  const { format } = program;
  if (!isSupportedFormat(format))
    throw new NoDatabase(`has format ${format} of typed machines: use a newer version of this command`);
}
