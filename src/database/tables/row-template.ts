// A row that is read again and again is parsed once. Each reader gets its own copy, which is several times cheaper.

import { parseJson } from "../../util/json.js";
import { decodeTree } from "../protocol/values/tree-decoder.js";
import { UNDECODED } from "../protocol/values/value-decoder.js";
import type { StateRecord } from "../records.js";
import { bytesToDecode } from "./row-cost.js";
import { decodeKey, type TableKey } from "./table-keys.js";

/** The record of a row. It has a template if it comes from the page cache. */
export type RowRecord = StateRecord & { readonly template?: RowTemplate };

/** A copy of an object with a field such as "1000" reserves memory for all lower numbers. Such fields come first in their object. */
const NUMBERED_FIELD = /\{"\d+":/;

export class RowTemplate {
  /** What a copy costs of a command's budget. */
  readonly bytes: number;
  /** Undefined until the first copy, because some readers need only the record. */
  #parsed: { readonly key: TableKey; readonly json: unknown } | undefined;
  /** Any other value has to be decoded from its text each time. */
  #isTree: boolean;

  constructor(private readonly record: StateRecord) {
    this.bytes = bytesToDecode(record[1]);
    this.#isTree = record[1] !== "" && !NUMBERED_FIELD.test(record[1]);
  }

  /** Returns undefined if the record has to be decoded. @param keyAt where the row's key begins in that of the record */
  copy(keyAt: number): [key: unknown, value: unknown] | undefined {
    if (!this.#isTree) return undefined;
    this.#parsed ??= { key: decodeKey(this.record[0], keyAt), json: parseJson(this.record[1]) };
    const { key, json } = this.#parsed;
    const value = decodeTree(json);
    if (value !== UNDECODED) return [typeof key === "object" ? key.slice() : key, value];
    this.#isTree = false;
    this.#parsed = undefined;
    return undefined;
  }
}
