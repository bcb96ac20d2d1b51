// Copies the state of a typed machine, so that a test can keep it, compare it and print it.

import { inspect } from "node:util";
import { Budget } from "../../machine/budget.js";
import type { Copied, MachineTypes } from "../../machine/definition.js";
import { BufferedRecords } from "../../machine/durable/buffered-records.js";
import { MemoryRecordStore } from "../../machine/durable/memory-record-store.js";
import { RecordTable } from "../../machine/durable/table.js";
import { copyValue } from "../../machine/plain-data.js";
import type { TypedStateMachine } from "../../machine/typed-state-machine.js";
import type { LogIndex } from "../../raft/core/types.js";
import { DEFAULT_LOGGER } from "../../raft/shared/default-logger.js";

/** Returns a read-only table with the rows that another one has now. */
function copyTable(source: RecordTable): RecordTable {
  const records = new BufferedRecords(new MemoryRecordStore());
  for (const [key, value] of source.records()) records.set(key, value);
  const copy = source.on({
    logger: DEFAULT_LOGGER,
    budget: () => Budget.UNLIMITED,
    get: (key) => records.get(key),
    set: () => {
      throw new TypeError("a table can be changed only inside a command handler");
    },
    range: (bounds) => records.range(bounds),
  });
  const rows = (): ReadonlyMap<unknown, unknown> => new Map(copy.range());
  // Assertions compare enumerable own properties. This one is a getter, because most copies are never compared.
  return Object.defineProperties(copy, {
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
  const copies = Object.entries(source).map(([name, table]) => [name, copyTable(table)]);
  const tables: object = Object.freeze(Object.fromEntries(copies));
  latestCopies.set(source, { appliedIndex, tables });
  return tables;
}
