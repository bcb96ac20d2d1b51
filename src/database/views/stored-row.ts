// A row on its way to the readers of views. They share it, so each of its forms is computed at most once.

import { encodeResult } from "../protocol/values/plain-data.js";
import { type CopiedRow, decodeRow, type TextRow } from "../protocol/views/view-stream.js";
import { weightOf } from "../records.js";
import { tablePrefix } from "../tables/table.js";
import { decodeKey } from "../tables/table-keys.js";

export class StoredRow implements TextRow {
  readonly bytes: number;
  #keyText: string | undefined;
  #decoded: CopiedRow | undefined;
  #deletion: StoredRow | undefined;

  constructor(
    readonly table: string,
    readonly recordKey: string,
    readonly valueText: string | undefined,
  ) {
    this.bytes = weightOf([recordKey, valueText ?? ""]);
  }

  get keyText(): string {
    this.#keyText ??= encodeResult(decodeKey(this.recordKey, tablePrefix(this.table).length));
    return this.#keyText;
  }

  /** What the readers get whose selection the row has left. */
  get deletion(): StoredRow {
    if (this.valueText === undefined) return this;
    this.#deletion ??= new StoredRow(this.table, this.recordKey, undefined);
    return this.#deletion;
  }

  get decoded(): CopiedRow {
    this.#decoded ??= decodeRow(this);
    return this.#decoded;
  }
}
