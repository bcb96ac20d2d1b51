// The checked definition of a database. Its commands have no versions, and their input is validated on the leader.

import { DATABASE_VERSION } from "../../protocol/machine-version.js";
import type { MachineTypes } from "../definition.js";
import { unvalidatedCodec } from "../input/input.js";
import { decodeEntry } from "../ledger/entry-format.js";
import { decodeWrites } from "../ledger/writes-entry.js";
import {
  type DatabaseSchema,
  type DecodedCommand,
  type DefinitionRules,
  Machine,
  type UncheckedDefinition,
} from "../machine.js";
import { isRequest } from "./requests/proposals.js";
import { requestCodec } from "./requests/request-input.js";

const RULES: DefinitionRules = {
  commandOptions: { owner: "a database's command", names: ["input", "apply"] },
  callerCodec: requestCodec,
  needsMigrate: ({ storage }) => storage.tables === undefined,
  // Nodes report this number in place of a version, and only a higher one can follow `previous`.
  since(previous) {
    if (previous?.version !== DATABASE_VERSION) return DATABASE_VERSION;
    throw new TypeError(`previous must have a version below ${DATABASE_VERSION} to become a database`);
  },
};

/** @throws TypeError naming what is wrong with the definition */
export function databaseMachine<Types extends MachineTypes, OwnState>(
  definition: UncheckedDefinition,
  schema: DatabaseSchema,
): Machine<Types, OwnState> {
  return new DatabaseMachine<Types, OwnState>(
    definition,
    { tables: [...schema.tables.keys()], database: schema },
    RULES,
  );
}

class DatabaseMachine<Types extends MachineTypes, OwnState> extends Machine<Types, OwnState> {
  /** Any release may have run the command, so its input is decoded without a schema. */
  override decodeCommand(data: Uint8Array): DecodedCommand | undefined {
    const entry = decodeWrites(data)?.command ?? decodeEntry(data);
    if (entry?.kind === "command" && isRequest(entry))
      return { name: entry.name, input: unvalidatedCodec(entry.name).decode(entry.payload) };
    return this.previous === undefined ? super.decodeCommand(data) : this.previous.decodeCommand(data);
  }
}
