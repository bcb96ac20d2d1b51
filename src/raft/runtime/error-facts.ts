// What the message of an error says beyond its reason, as data for the code that acts on it.

import type { NodeId } from "../core/types.js";

/** The values of `ErrorDetail.condition`. docs/reference/errors.md describes each one. */
export const CONDITIONS = [
  "changePending",
  "learnerBehind",
  "votersUnreachable",
  "addressTaken",
  "retriesExhausted",
  "permissionsChanged",
  "keyWasReused",
  "keyWasSkipped",
  "resultNotKept",
] as const;

export type Condition = (typeof CONDITIONS)[number];

export interface ErrorFacts {
  readonly condition: Condition;
  /** With `addressTaken`: the member that has the address. */
  readonly ownerId?: NodeId | undefined;
  /** With `retriesExhausted`: the message of the last attempt. */
  readonly lastFailure?: string | undefined;
}

/** Errors keep their facts here, so that the classes that the package exports need no field for them. */
const factsOfErrors = new WeakMap<Error, ErrorFacts>();

export function withFacts<Failure extends Error>(error: Failure, facts: ErrorFacts | undefined): Failure {
  if (facts !== undefined) factsOfErrors.set(error, facts);
  return error;
}

export function factsOf(error: unknown): ErrorFacts | undefined {
  return error instanceof Error ? factsOfErrors.get(error) : undefined;
}
