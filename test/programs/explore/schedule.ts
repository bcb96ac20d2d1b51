// A schedule is a list of moves, separated by commas. It sets up a scenario, or repeats a violation. Three more words stand for
// runs of `next`: `run 5`, `settle` (until no work is left), and `until flush 2` (until it is the turn of a task that begins so).

import { Violation } from "./guarantees.js";
import { type Move, moveOf, NEXT } from "./moves.js";
import { InvalidSchedule, type World } from "./world.js";

/** Far more than any scenario needs. */
const MAX_MOVES = 1000;

/** @throws Violation if the nodes seem to keep each other busy forever. */
export function requireEnd(moves: number): void {
  if (moves > MAX_MOVES) throw new Violation("recovery", `the work has not ended after ${MAX_MOVES} moves`);
}

/** Yields the moves of a schedule. The caller must play each in `world` before it takes the next. */
export function* movesOf(schedule: string, world: World): Generator<Move> {
  for (const text of schedule.split(",").map((part) => part.trim())) {
    const [verb, ...args] = text.split(" ");
    const rest = args.join(" ");
    if (verb === "settle") while (world.next !== undefined) yield NEXT;
    else if (verb === "until") while (!world.next?.name.startsWith(rest)) yield NEXT;
    else if (verb === "run") for (let left = countOf(rest); left > 0; left--) yield NEXT;
    else if (text !== "") yield moveOf(text);
  }
}

function countOf(text: string): number {
  if (!/^\d+$/.test(text)) throw new InvalidSchedule(`"run" needs a number of tasks, got "${text}"`);
  return Number(text);
}

export function scheduleOf(moves: readonly Move[]): string {
  const schedule = moves.map(({ text }) => text).join(", ");
  return schedule.replaceAll(/next(, next)*/g, (run) => `run ${run.split(",").length}`);
}
