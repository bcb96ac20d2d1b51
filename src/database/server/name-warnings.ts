// Warns of commands and queries whose names collide with methods that JavaScript gives to every object.

import type { Logger } from "../../util/logger.js";
import type { Machine } from "../machine.js";
import { CONVERSIONS, IMPLICIT_METHODS, isReservedName } from "../protocol/typed/reserved-names.js";
import type { Exposure } from "./exposed/exposure.js";

export function warnOfCollidingNames(machine: Machine, exposure: Exposure | undefined, logger: Logger): void {
  const warn = (names: readonly string[], problem: string): void => {
    if (names.length > 0) logger.warn({ names, needsAction: true }, `${problem}: rename them`);
  };
  warn(
    namesOf(machine).filter((name) => IMPLICIT_METHODS.has(name)),
    "await and JSON.stringify call a replica's commands and queries that have these names",
  );
  const listed = exposure === undefined ? [] : namesOf(exposure);
  warn(listed.filter(isReservedName), "connectDatabase cannot call these names of expose");
  warn(
    listed.filter((name) => CONVERSIONS.has(name)),
    "connectDatabase sends nothing if these names of expose are called without arguments",
  );
}

function namesOf({ commands, queries }: Machine | Exposure): string[] {
  return [...new Set([...commands.keys(), ...queries.keys()])];
}
