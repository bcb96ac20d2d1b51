// Keeps the values of unique indexes unique. Each row claims its values with a record, whose key is the values and whose value is
// the row's key. The claims are stored and built as an index of their own, so a check is one lookup for values of any length, and
// the ordered index stays readable while it becomes unique.

import { createHash } from "node:crypto";
import { NotYetReadable } from "../../errors.js";
import { decodeValue } from "../../protocol/values/plain-data.js";
import { type RecordAccess, tablePrefix } from "../../tables/table.js";
import { type Catalog, hasSameFields, isUnique, labelOf, type StoredIndex } from "../catalog.js";
import { encodeFields, hasSeveralRows, indexPrefix } from "./index-records.js";

/** Longer values are claimed by their hash. */
const MAX_PLAIN_BYTES = 128;
/** No encoded value begins with this byte. */
const HASHED = "#";

/** The part of a `Transaction` that claims need. */
interface Records extends Pick<RecordAccess, "get" | "range" | "budget"> {
  catalog: Catalog;
  write(key: string, value: string | undefined, before: string | undefined): void;
}

/** A row that needs a claim in a unique index. */
export interface Claimant {
  readonly index: StoredIndex;
  readonly rowKey: string;
}

export class UniqueValues {
  /** The rows whose claims are decided at the end of the command, because it may still free their values. */
  #deferred: Claimant[] = [];

  constructor(private readonly records: Records) {}

  get isSettled(): boolean {
    return this.#deferred.length === 0;
  }

  /** Moves the claim of a row that has been written. */
  update(index: StoredIndex, rowKey: string, oldRow: unknown, newRow: unknown): void {
    const { records } = this;
    const old = encodeFields(index, oldRow);
    const values = encodeFields(index, newRow);
    if (old === values) return;
    // During a build, a row may share its values with the one that has claimed them.
    if (old !== undefined && ownerOf(records, index, old) === rowKey)
      records.write(claimKey(index, old), undefined, keyInTable(index, rowKey));
    if (index.conflict?.includes(rowKey) === true) this.#resume(index);
    if (values === undefined) return;
    if (index.state !== "ready" || this.claim(index, rowKey, values) !== rowKey)
      this.#deferred.push({ index, rowKey });
  }

  /** Gives the values to the row if they are free. Returns the key of the row that has them. */
  claim(index: StoredIndex, rowKey: string, values: string): string {
    const owner = ownerOf(this.records, index, values);
    if (owner === undefined)
      this.records.write(claimKey(index, values), keyInTable(index, rowKey), undefined);
    return owner ?? rowKey;
  }

  /**
   * Makes the deferred claims. If it returns a row, another one has its values, and the caller must roll back.
   * @throws NotYetReadable if a build has yet to show whether the values are free
   */
  settle(): Claimant | undefined {
    if (this.isSettled) return undefined;
    return this.#deferred.splice(0).find(({ index, rowKey }) => {
      const values = encodeFields(index, this.#rowAt(rowKey));
      if (values === undefined) return false;
      return this.claim(index, rowKey, values) !== rowKey || this.#hasUnvisitedRival(index, values);
    });
  }

  reset(): void {
    if (!this.isSettled) this.#deferred = [];
  }

  /** The rows ahead of a build have no claims yet. The ordered index knows them, once it is built itself. */
  #hasUnvisitedRival(index: StoredIndex, values: string): boolean {
    if (index.state === "ready") return false;
    const ordered = orderedIndexFor(this.records.catalog, index);
    if (ordered !== undefined) return hasSeveralRows(this.records, ordered, values);
    throw new NotYetReadable(
      `the index ${labelOf(index)} is being built, so new values cannot be checked yet`,
    );
  }

  /** Returns undefined if the row has been deleted. */
  #rowAt(rowKey: string): unknown {
    return decodeValue(this.records.get(rowKey) ?? "");
  }

  #resume({ id }: StoredIndex): void {
    const { catalog } = this.records;
    const indexes = catalog.indexes.map((each) => (each.id === id ? { ...each, conflict: undefined } : each));
    this.records.catalog = { ...catalog, indexes };
  }
}

/** Returns the index that orders the rows by the fields of these claims, if it is complete. */
export function orderedIndexFor({ indexes }: Catalog, claims: StoredIndex): StoredIndex | undefined {
  return indexes.find((index) => index.state === "ready" && !isUnique(index) && hasSameFields(index, claims));
}

/** Returns the key of the row that has claimed the encoded values. */
export function ownerOf(
  records: Pick<Records, "get">,
  index: StoredIndex,
  values: string,
): string | undefined {
  const owner = records.get(claimKey(index, values));
  return owner === undefined ? undefined : tablePrefix(index.table) + owner;
}

/** Says nothing of the other row, which may belong to another user of the application. */
export function describeViolation(table: string, index: string): string {
  return `another row of table ${table} has the same values in the unique index ${index}`;
}

function claimKey(index: StoredIndex, values: string): string {
  if (values.length <= MAX_PLAIN_BYTES) return indexPrefix(index) + values;
  return indexPrefix(index) + HASHED + createHash("sha256").update(values, "latin1").digest("base64");
}

function keyInTable({ table }: StoredIndex, rowKey: string): string {
  return rowKey.slice(tablePrefix(table).length);
}
