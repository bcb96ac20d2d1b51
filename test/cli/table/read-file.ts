// Reads a file as `table import` does, and collects its rows and its error.

import { BadInput, placeText } from "../../../src/cli/table/import/bad-input.js";
import { type ReadOptions, readRows } from "../../../src/cli/table/import/read-rows.js";

interface Outcome {
  readonly rows: [key: string, value: string][];
  readonly notes: string[];
}

export const EXPORT = { keyFields: undefined };

/** The key field is `id`, unless the options say otherwise. */
export async function read(
  file: string | Buffer,
  options: Partial<ReadOptions> = {},
  chunkBytes = 65_536,
): Promise<Outcome> {
  const bytes = Buffer.from(file);
  async function* chunks(): AsyncGenerator<Uint8Array> {
    for (let at = 0; at < bytes.length; at += chunkBytes) yield bytes.subarray(at, at + chunkBytes);
  }
  const { rows, notes }: Outcome = { rows: [], notes: [] };
  try {
    for await (const row of readRows(chunks(), { keyFields: ["id"], escapes: undefined, ...options }))
      rows.push([row.key, row.value]);
  } catch (error) {
    if (!(error instanceof BadInput) || error.place === undefined) throw error;
    notes.push(`${placeText(error.place)}: ${error.message}`);
  }
  return { rows, notes };
}
