// Copies the state of a typed machine, so that a test can keep it, compare it and print it.

import { inspect } from "node:util";
import type { Copied, MachineTypes } from "../../database/definition.js";
import { copyValue } from "../../database/protocol/values/plain-data.js";
import { RecordTable } from "../../database/tables/table.js";
import type { TypedStateMachine } from "../../database/typed-state-machine.js";
import type { LogIndex } from "../../raft/core/types.js";

/** Assertions see the rows that the table has now. Its methods still read the node, because tests poll them. */
function comparableTable(source: RecordTable): RecordTable {
  const rows = source.captureRows();
  // Assertions compare enumerable own properties. This one is a getter, because most tables are never compared.
  return Object.defineProperties(source.clone(), {
    rows: { enumerable: true, get: rows },
    [inspect.custom]: { value: rows },
  });
}

/** The latest copy of each set of tables. Tests poll the state, and read it once for each row. */
const latestCopies = new WeakMap<object, { readonly appliedIndex: LogIndex; readonly tables: object }>();

export function stateCopy<Types extends MachineTypes>({
  state,
  appliedIndex,
}: TypedStateMachine<Types>): Copied<Types["state"]> {
  const hasTables = Object.values(Object(state)).some((field) => field instanceof RecordTable);
  return (hasTables ? copyTables(Object(state), appliedIndex) : copyValue(state)) as Copied<Types["state"]>;
}

function copyTables(source: Readonly<Record<string, RecordTable>>, appliedIndex: LogIndex): object {
  const latest = latestCopies.get(source);
  if (latest?.appliedIndex === appliedIndex) return latest.tables;
  const copies = Object.entries(source).map(([name, table]) => [name, comparableTable(table)]);
  const tables: object = Object.freeze(Object.fromEntries(copies));
  latestCopies.set(source, { appliedIndex, tables });
  return tables;
}
