// Gives a whole state to user code that may keep or change it.

import type { Copied } from "../definition.js";
import { copyValue } from "../protocol/values/plain-data.js";
import { RecordTable } from "../tables/table.js";

/** Returns a copy of a state in memory. Tables are returned as they are, because they copy each value that is read. */
export function detached<State>(state: State): Copied<State> {
  const hasTables = Object.values(Object(state)).some((field) => field instanceof RecordTable);
  return (hasTables ? state : copyValue(state)) as Copied<State>;
}
