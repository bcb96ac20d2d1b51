// The selections of simulated views, and the rows that they must have at each index.

import type { LogIndex } from "../../../../../src/raft/core/types.js";
import type { Random } from "../../../../../src/testing/time/random.js";
import { requireEqual } from "../checks.js";
import type { History } from "../history.js";
import { KEYS, PlainRows, type Row } from "../programs.js";

interface Bounds {
  readonly index?: "byGroup" | "sorted";
  readonly key?: number;
  readonly start?: number | [number];
  readonly end?: number | [number];
}

export interface Selected {
  /** The input of the view, whose function returns it. */
  readonly input: { readonly rows: Bounds; readonly receipts?: Bounds };
  /** The first field of the index, if one is used. */
  readonly field?: keyof Row;
}

/** Maps the table and the key of each row to its value. */
export type Contents = Map<string, unknown>;

/** Rows that must be the selected ones of the state at `index`. */
export interface Sighting {
  readonly invariant: string;
  readonly name: string;
  readonly selected: Selected;
  readonly index: LogIndex;
  readonly contents: Contents;
}

/** @param sortedBy the first field of the index that only the node's own release has */
export function randomSelection(random: Random, { runs }: History, sortedBy?: keyof Row): Selected {
  const [key, group] = [random.int(0, KEYS), random.int(0, 3)];
  const choices: [Bounds, (keyof Row)?][] = [
    [{}],
    [{ key }],
    [{ start: key - KEYS / 4, end: key + KEYS / 4 }],
    [{ index: "byGroup", start: [group], end: [group + 1] }, "group"],
    [{ index: "byGroup", start: [1] }, "group"],
  ];
  if (sortedBy !== undefined) choices.push([{ index: "sorted", start: [2] }, sortedBy]);
  const [rows, field] = random.pick(choices);
  // Every command writes a receipt, so the next ones change both tables.
  const receipts = { start: runs.length - 10, end: runs.length + 40 };
  return { input: random.chance(0.6) ? { rows, receipts } : { rows }, ...(field && { field }) };
}

/** @param receipts the runs whose writes are in the final state @throws Violated */
export function checkSightings(
  sightings: readonly Sighting[],
  { runs }: History,
  receipts: readonly number[],
): void {
  const model = new PlainRows();
  const applied: number[] = [];
  // The sort is stable, so a run precedes the sightings at its index.
  const events = [...receipts.flatMap((id) => runs[id] ?? []), ...sightings];
  for (const event of events.sort((a, b) => Number(a.index - b.index))) {
    if ("program" in event) {
      event.program(model, (range) => model.inIndex(event.fields, range));
      applied.push(event.id);
    } else {
      const { invariant, name, selected, index, contents } = event;
      requireEqual(invariant, `${name} at index ${index}`, contents, select(selected, model, applied));
    }
  }
}

function select({ input, field }: Selected, model: PlainRows, applied: readonly number[]): Contents {
  const contents: Contents = new Map();
  for (const [key, row] of model.all())
    if (contains(input.rows, field === undefined ? key : row[field])) contents.set(`rows ${key}`, row);
  for (const run of applied)
    if (input.receipts !== undefined && contains(input.receipts, run)) contents.set(`receipts ${run}`, "");
  return contents;
}

function contains({ key, start = 0, end = Number.POSITIVE_INFINITY }: Bounds, position: number): boolean {
  return key === undefined ? Number(start) <= position && position < Number(end) : position === key;
}
