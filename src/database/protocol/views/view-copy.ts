// The rows of a view. Updates wait behind the copy until they are complete, so readers only ever see states of the database.

import type { LogIndex } from "../../../raft/core/types.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { shown } from "../../../util/shown.js";
import { encodeValue } from "../values/plain-data.js";
import type { CopiedRow, StreamUpdate } from "./view-stream.js";
import type { ViewDifference, ViewTable } from "./view-types.js";

/** MobX copies a plain object, and would then cache `size` and turn the iterator into an asynchronous flow. */
class CopiedTable {}

/** Maps the id of each key to its row. */
type Rows = Map<string, CopiedRow>;

/** `before` is undefined for a new row. */
interface RowDifference {
  readonly before: CopiedRow | undefined;
  readonly after: CopiedRow;
}

/** Hears of each row that a complete update writes. */
export interface CopyObserver {
  add(keyId: string, difference: RowDifference): void;
}

/** The differences that one loop has yet to get. It has at most one for each row, however slow the loop is. */
export class Backlog implements CopyObserver {
  readonly #differences = new Map<string, RowDifference>();

  get isEmpty(): boolean {
    return this.#differences.size === 0;
  }

  add(keyId: string, difference: RowDifference): void {
    const { after } = difference;
    const id = `${after.table} ${keyId}`;
    const { before } = this.#differences.get(id) ?? difference;
    if (isSame(before, after)) this.#differences.delete(id);
    else this.#differences.set(id, { before, after });
  }

  take(): ViewDifference["rows"] {
    const rows = Array.from(this.#differences.values(), ({ before, after }) => differenceOf(after, before));
    this.#differences.clear();
    return rows;
  }
}

export class ViewCopy {
  index: LogIndex = 0n;
  readonly observers = new Set<CopyObserver>();
  #current = new Tables([]);
  /** Defined during a load. */
  #loading: Tables | undefined;
  /** The last change of each row since the last complete update. */
  readonly #waiting = new Map<string, CopiedRow>();
  /** The size of the values among them, which the next state will contain. */
  #waitingBytes = 0;

  constructor(
    private readonly name: string,
    private readonly maxBytes: number,
  ) {}

  get tables(): ReadonlyMap<string, ReadonlyMap<string, CopiedRow>> {
    return this.#current.rows;
  }

  /** The table remains valid across loads, so a program may keep it. @param beforeRead may throw to refuse a read */
  table(name: string, beforeRead?: () => void): ViewTable<unknown, unknown> {
    const rows = (): ReadonlyMap<string, CopiedRow> => {
      beforeRead?.();
      return this.tables.get(name) ?? new Map();
    };
    // The members are own properties, so that a program can destructure or spread them.
    const table: ViewTable<unknown, unknown> = {
      get: (key) => rows().get(idOf(key))?.value,
      has: (key) => rows().has(idOf(key)),
      get size() {
        return rows().size;
      },
      *[Symbol.iterator]() {
        for (const { key, value } of rows().values()) yield [key, value];
      },
    };
    Object.setPrototypeOf(table, CopiedTable.prototype);
    return table;
  }

  allRows(): ViewDifference["rows"] {
    return [...this.tables.values()].flatMap((rows) =>
      Array.from(rows.values(), (row) => differenceOf(row, undefined)),
    );
  }

  /** @throws RaftNodeError `tooLarge` */
  apply({ reset, tables, rows, index, isComplete }: StreamUpdate<CopiedRow>): void {
    if (reset) {
      this.#loading = new Tables(tables);
      this.#clearWaiting();
    }
    const loading = this.#loading;
    if (loading !== undefined) {
      for (const row of rows) this.#load(loading, row);
      if (isComplete) this.#switchTo(loading);
    } else if (isComplete && this.#waiting.size === 0) {
      for (const row of rows) this.#write(row);
    } else {
      for (const row of rows) this.#hold(row);
      if (isComplete) this.#applyWaiting();
    }
    if (isComplete) this.index = index;
    if (Math.max((loading ?? this.#current).bytes, this.#waitingBytes) <= this.maxBytes) return;
    const problem = `the copy of view ${this.name} exceeds ${this.maxBytes} bytes: select fewer rows, or raise its option maxBytes`;
    throw new RaftNodeError("tooLarge", problem);
  }

  /** An unchanged row is shared with the old copy, so that a load needs little memory and its end compares no values. */
  #load(loading: Tables, row: CopiedRow): void {
    const id = idOf(row.key);
    const known = this.tables.get(row.table)?.get(id);
    loading.write(id, known !== undefined && isSame(known, row) ? known : row);
  }

  /** Keeps only the last value of a row, and no deletion of a row that the copy has never had. */
  #hold(row: CopiedRow): void {
    const keyId = idOf(row.key);
    const id = `${row.table} ${keyId}`;
    this.#waitingBytes += sizeOf(row) - sizeOf(this.#waiting.get(id));
    if (row.deleted && !this.tables.get(row.table)?.has(keyId)) this.#waiting.delete(id);
    else this.#waiting.set(id, row);
  }

  #applyWaiting(): void {
    for (const row of this.#waiting.values()) this.#write(row);
    this.#clearWaiting();
  }

  #clearWaiting(): void {
    this.#waiting.clear();
    this.#waitingBytes = 0;
  }

  #write(row: CopiedRow): void {
    const id = idOf(row.key);
    this.#report(id, this.#current.write(id, row), row);
  }

  #switchTo(loaded: Tables): void {
    const old = this.tables;
    this.#current = loaded;
    this.#loading = undefined;
    if (this.observers.size === 0) return;
    for (const [table, rows] of old)
      for (const [id, row] of rows)
        if (!loaded.rows.get(table)?.has(id)) this.#report(id, row, { ...row, deleted: true });
    for (const [table, rows] of loaded.rows)
      for (const [id, row] of rows) this.#report(id, old.get(table)?.get(id), row);
  }

  #report(id: string, before: CopiedRow | undefined, after: CopiedRow): void {
    if (before !== after) for (const observer of this.observers) observer.add(id, { before, after });
  }
}

class Tables {
  readonly rows: ReadonlyMap<string, Rows>;
  bytes = 0;

  constructor(names: readonly string[]) {
    this.rows = new Map(names.map((name) => [name, new Map()]));
  }

  /** Puts or deletes a row, and returns the one that it replaces. */
  write(id: string, row: CopiedRow): CopiedRow | undefined {
    const rows = this.rows.get(row.table);
    if (rows === undefined) throw new TypeError(`the view has no table ${row.table}`);
    const before = rows.get(id);
    if (row.deleted) rows.delete(id);
    else rows.set(id, row);
    this.bytes += sizeOf(row) - sizeOf(before);
    return before;
  }
}

/** Returns the same text for keys that a table takes for equal, and for no others. */
function idOf(key: unknown): string {
  return Array.isArray(key) ? `[${key.map(idOf).join()}]` : idOfPart(key);
}

function idOfPart(part: unknown): string {
  if (typeof part === "string") return `${part.length}:${part}`;
  if (typeof part === "number") return String(part);
  if (typeof part === "bigint") return `${part}n`;
  throw new TypeError(
    `a key must be a string, a number, a bigint, or an array of those, but contains ${shown(part)}`,
  );
}

function sizeOf(row: CopiedRow | undefined): number {
  return row === undefined || row.deleted ? 0 : row.bytes;
}

export function isSame(before: CopiedRow | undefined, after: CopiedRow): boolean {
  if (before === undefined || after.deleted) return before === undefined && after.deleted;
  return before.bytes === after.bytes && encodeValue(before.value) === encodeValue(after.value);
}

function differenceOf(
  { table, key, value, deleted }: CopiedRow,
  before: CopiedRow | undefined,
): ViewDifference["rows"][number] {
  const previous = before?.value;
  return deleted
    ? { table, key, value: undefined, deleted, previous }
    : { table, key, value, deleted, previous };
}
