// Writes the rows of an import in small batches. One batch is in flight, so other commands never wait behind more than that.

import { countOf } from "../../../admin/diagnosis/finding.js";
import { PlacementError } from "../../../client/error.js";
import { MAX_BATCH_LENGTH, MAX_BATCH_ROWS } from "../../../database/engine/operator/limits.js";
import type { WriteRowsResponse } from "../../../gen/raftnode/tables_pb.js";
import { shownKey, shownViolation } from "../row-text.js";
import type { TableClient, WriteMode } from "../table-client.js";
import { BadInput, excerpt, type Place } from "./bad-input.js";
import type { ImportedRow } from "./read-rows.js";

export class Conflict extends BadInput {}

/** If a row is bad, it yields the rows in front of it before it throws. */
export async function* inBatches(rows: AsyncIterable<ImportedRow>): AsyncGenerator<readonly ImportedRow[]> {
  const batch: ImportedRow[] = [];
  let length = 0;
  try {
    for await (const row of rows) {
      const rowLength = row.key.length + row.value.length;
      if (batch.length === MAX_BATCH_ROWS || (batch.length > 0 && length + rowLength > MAX_BATCH_LENGTH)) {
        yield batch.splice(0);
        length = 0;
      }
      batch.push(row);
      length += rowLength;
    }
  } catch (error) {
    if (error instanceof BadInput && batch.length > 0) yield batch;
    throw error;
  }
  if (batch.length > 0) yield batch;
}

export class BatchWriter {
  readonly counts = { created: 0, replaced: 0, unchanged: 0 };
  /** Where the batch begins whose call has failed. */
  failedAt: Place | undefined;

  constructor(
    private readonly tables: TableClient,
    private readonly table: string,
    private readonly mode: WriteMode,
  ) {}

  get rows(): number {
    const { created, replaced, unchanged } = this.counts;
    return created + replaced + unchanged;
  }

  get summary(): string {
    const { created, replaced, unchanged } = this.counts;
    return `${countOf(this.rows, "row")} imported: ${created} created, ${replaced} replaced, ${unchanged} unchanged`;
  }

  /** @throws Conflict after it has written the rows in front of the conflicting one; PlacementError */
  async write(batch: readonly ImportedRow[]): Promise<void> {
    const writes = batch.map(({ key, value }) => ({ key, change: { case: "value", value } }) as const);
    let response: WriteRowsResponse;
    try {
      response = await this.tables.write(this.table, writes, this.mode);
    } catch (error) {
      // Only the leader knows how much the indexes add to a batch.
      if (batch.length > 1 && error instanceof PlacementError && error.reason === "tooLarge")
        return this.#writeHalves(batch);
      this.failedAt = batch[0]?.place;
      throw error;
    }
    const { conflict, created, replaced, unchanged } = response;
    const refused = conflict === undefined ? undefined : batch[conflict];
    if (refused !== undefined) {
      if (conflict !== 0) await this.write(batch.slice(0, conflict));
      throw new Conflict(this.#refusal(excerpt(shownKey(refused.key)), response), refused.place);
    }
    this.counts.created += created;
    this.counts.replaced += replaced;
    this.counts.unchanged += unchanged;
  }

  #refusal(key: string, response: WriteRowsResponse): string {
    if (response.uniqueIndex !== "")
      return `the row ${key} is refused, because ${shownViolation(this.table, response)}: correct one of them`;
    const advice =
      "pass --if-absent to keep the existing rows, or --replace to overwrite them, even if they are newer";
    return `the key ${key} already has another value, in the table or earlier in the file: ${advice}`;
  }

  async #writeHalves(batch: readonly ImportedRow[]): Promise<void> {
    const half = Math.floor(batch.length / 2);
    await this.write(batch.slice(0, half));
    await this.write(batch.slice(half));
  }
}
