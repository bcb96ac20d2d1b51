// Checks the switches of a restore or a recovery. One that was overlooked would turn a dry run or a rehearsal into the real thing.

import { shown } from "../util/shown.js";
import { nearMissCheck } from "../util/unknown-option.js";

export const WITHOUT_RESTORED_BEFORE =
  "--restored-before (restoredBefore) is no longer an option: omit it, because log indexes, terms and revisions now continue by the " +
  "clock. For a snapshot of etcd that was restored before, pass --outdated (outdated: true)";

/** A name that begins like `dryRun` or `rehearsal` asks for a precaution, however it goes on. */
const PRECAUTION = /^(dry|rehe)/i;

/**
 * Returns a function that refuses a switch that is misspelt or no boolean, and the option with which version 0.15.0 was told how far to jump.
 * @param owner what has the options, as in "a restore"
 */
export function switchCheck<Options extends object>(
  owner: string,
  switches: readonly (keyof Options & string)[],
  toError: (problem: string) => Error,
): (options: Options) => void {
  const refuseNearMiss = nearMissCheck(owner, switches, toError);
  const names: readonly string[] = switches;
  return (options) => {
    if (Reflect.get(options, "restoredBefore") !== undefined) throw toError(WITHOUT_RESTORED_BEFORE);
    refuseNearMiss(options);
    for (const [name, given] of Object.entries(options)) {
      if (given !== true || names.includes(name) || !PRECAUTION.test(name)) continue;
      const meant = /^r/i.test(name) && names.includes("rehearsal") ? "rehearsal" : "dryRun";
      throw toError(`${owner} has no option ${shown(name)}: rename it to ${meant}`);
    }
    for (const name of switches) {
      const given = options[name] ?? false;
      if (typeof given !== "boolean") throw toError(`${name} must be true or false, got ${shown(given)}`);
    }
  };
}
