// Finds the messages that a step delivered or lost. The last part of their flight is animated to show where they went.

import type { Flight } from "../story/wire.js";
import type { WorldView } from "./view.js";

export interface FinishedFlight {
  readonly flight: Flight;
  /** True if the message reached a running node, false if it was lost. */
  readonly hasArrived: boolean;
}

const DELIVERING: readonly string[] = ["deliver", "run", "stabilize"];

/** Returns the messages that were in flight before the command, and are no longer in the view after it. */
export function finishedBy(
  command: string,
  before: readonly Flight[],
  { flights, nodes, isCut }: WorldView,
): readonly FinishedFlight[] {
  const left = new Set(flights.map(({ number }) => number));
  const delivers = DELIVERING.includes(command.split(" ", 1)[0] ?? "");
  const hasArrived = ({ message: { from, to } }: Flight) =>
    delivers && !isCut(from, to) && nodes.some(({ id, isUp }) => id === to && isUp);
  return before
    .filter(({ number }) => !left.has(number))
    .map((flight) => ({ flight, hasArrived: hasArrived(flight) }));
}
