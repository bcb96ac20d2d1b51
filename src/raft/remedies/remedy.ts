// The table of remedies that errors, `doctor`, the console and the manual share. Every remedy is safe to follow literally: none
// loses an acknowledged write without saying so.

import { ACCESS_REMEDIES } from "./access.js";
import { ADDRESS_REMEDIES } from "./addresses.js";
import { DATA_REMEDIES } from "./data.js";
import { DIVERGENCE_REMEDIES } from "./divergence.js";
import { MEMBER_REMEDIES } from "./members.js";
import { OPERATION_REMEDIES } from "./operations.js";
import { RUNNING_REMEDIES } from "./running.js";
import type { RemedyOption } from "./steps.js";

export const REMEDIES = {
  ...MEMBER_REMEDIES,
  ...ADDRESS_REMEDIES,
  ...OPERATION_REMEDIES,
  ...DATA_REMEDIES,
  ...DIVERGENCE_REMEDIES,
  ...RUNNING_REMEDIES,
  ...ACCESS_REMEDIES,
};

type RemedyName = keyof typeof REMEDIES;
type ArgumentsOf = { [Name in RemedyName]: Parameters<(typeof REMEDIES)[Name]["options"]> };

/** What to do about a finding or an error. */
export interface Remedy {
  /** A stable name for scripts. */
  readonly name: string;
  /** The ways to solve the problem. The first one that applies is the right one. */
  readonly options: readonly RemedyOption[];
}

/** Returns a row of the table, with its placeholders filled in. */
export function remedy<Name extends RemedyName>(name: Name, ...args: ArgumentsOf[Name]): Remedy {
  const table: { [Each in RemedyName]: { options(...args: ArgumentsOf[Each]): readonly RemedyOption[] } } =
    REMEDIES;
  return { name, options: table[name].options(...args) };
}

/** Returns a remedy as a clause without a full stop. */
export function adviceOf({ options }: Remedy): string {
  return options.map(({ advice }) => advice).join("; ");
}

/** Errors keep their remedies here, so that the classes that the package exports need no field for them. */
const remediesOfErrors = new WeakMap<Error, Remedy>();

/** Attaches a remedy to an error, for `--json`. The message should contain `adviceOf(remedy)`. */
export function withRemedy<Failure extends Error>(error: Failure, attached: Remedy | undefined): Failure {
  if (attached !== undefined) remediesOfErrors.set(error, attached);
  return error;
}

/** Returns the remedy of an error, or of its cause. */
export function remedyOf(error: unknown): Remedy | undefined {
  return error instanceof Error ? (remediesOfErrors.get(error) ?? remedyOf(error.cause)) : undefined;
}
