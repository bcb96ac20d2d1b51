// Reads one page of a typed machine's state for an administrator. It changes nothing, and runs none of the application's code.

import { invalid } from "../../raft/runtime/errors.js";
import { Lane } from "../../util/lane.js";
import { systemClock } from "../../util/system-clock.js";
import type { TypedStateMachine } from "../typed-state-machine.js";
import { type Child, containerOf, typeOf } from "./containers.js";
import { valueText } from "./value-text.js";

const DEFAULT_ROWS = 100;
const MAX_ROWS = 500;
const MAX_PATH_SEGMENTS = 100;
/** The longest key of a table fits, even if each of its bytes is escaped. */
const MAX_SEGMENT_LENGTH = 8_192;
const PREVIEW_LENGTH = 200;
const MAX_VALUE_LENGTH = 65_536;

export type InspectedMachine = Pick<TypedStateMachine, "state" | "appliedIndex">;

/** `ReadStateRequest` describes the fields. */
interface StateQuery {
  readonly path: readonly string[];
  readonly start: string;
  readonly limit: number;
  readonly search?: boolean;
}

interface Row {
  readonly key: string;
  readonly type: string;
  readonly preview: string;
}

/** `ReadStateResponse` describes the fields. */
interface StatePage {
  readonly appliedIndex: bigint;
  readonly type: string;
  readonly value?: string;
  readonly rows: Row[];
  readonly next: string;
  readonly noSuchKey?: boolean;
}

/** @throws RaftNodeError `invalidArgument` if the query exceeds a limit, or its path selects nothing */
export async function readState(
  machine: InspectedMachine,
  { path, start, limit, search = false }: StateQuery,
  signal?: AbortSignal,
): Promise<StatePage> {
  if (limit > MAX_ROWS) throw invalid(`limit is ${limit}: give at most ${MAX_ROWS}`);
  if (path.length > MAX_PATH_SEGMENTS || [...path, start].some(({ length }) => length > MAX_SEGMENT_LENGTH)) {
    throw invalid(`a path has at most ${MAX_PATH_SEGMENTS} keys, of ${MAX_SEGMENT_LENGTH} characters each`);
  }
  const maxRows = limit === 0 ? DEFAULT_ROWS : limit;
  const rows: Row[] = [];
  const searched = search ? containerOf(valueAt(machine.state, path))?.search?.(start) : undefined;
  const noSuchKey = searched?.isFound === false;
  // Large rows are slow to decode, so a page is read in slices.
  const lane = Lane.of(systemClock, "responses");
  for (let next = searched?.start ?? start; ; await lane.next()) {
    signal?.throwIfAborted();
    // Each slice follows the path again, because a snapshot may have replaced the state.
    const value = valueAt(machine.state, path);
    const found = { appliedIndex: machine.appliedIndex, type: typeOf(value) };
    const container = containerOf(value);
    if (container === undefined)
      return { ...found, value: valueText(value, MAX_VALUE_LENGTH), rows: [], next: "" };
    next = appendSlice(rows, container.children(next), maxRows, lane);
    if (next === "" || rows.length === maxRows) return { ...found, rows, next, noSuchKey };
  }
}

function valueAt(state: unknown, path: readonly string[]): unknown {
  let value = state;
  for (const [depth, key] of path.entries()) {
    const child = containerOf(value)?.find(key);
    if (child === undefined) {
      throw invalid(`the state has nothing at ${valueText(path.slice(0, depth + 1), PREVIEW_LENGTH)}`);
    }
    value = child.value;
  }
  return value;
}

/** Returns the cursor of the first child that was left out, or an empty string if none was. */
function appendSlice(rows: Row[], children: Iterable<Child>, maxRows: number, lane: Lane): string {
  let isOver: (() => boolean) | undefined;
  for (const { key, cursor, value } of children) {
    if (rows.length === maxRows || isOver?.() === true) return cursor;
    isOver ??= lane.slice();
    const type = typeOf(value);
    rows.push({ key, type, preview: type === "table" ? "" : valueText(value, PREVIEW_LENGTH) });
  }
  return "";
}
