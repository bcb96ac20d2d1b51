// Visits every state of a scenario, depth first. In each state it tries the next task, every action that is still to come, and every
// fault while the budget lasts. The end of a fault is one more action, so it too is tried at every point.

import { Violation } from "./guarantees.js";
import { type Move, moveOf, NEXT, play } from "./moves.js";
import { type NodeState, NodeStates } from "./node-state.js";
import { checkRecovery } from "./recovery.js";
import { FIRST_INDEX } from "./replica.js";
import type { Scenario } from "./scenarios.js";
import { movesOf, requireEnd, scheduleOf } from "./schedule.js";
import { InvalidSchedule, World } from "./world.js";

/** Recovery runs the core for many ticks, so it is checked for one in this many states without work. */
const RECOVERY_SAMPLE = 10;

export interface Outcome {
  readonly states: number;
  readonly coreRuns: number;
  readonly recoveries: number;
  /** Whether the search left out states, because it had reached its limit. */
  readonly isCutShort: boolean;
  readonly violation: Violation | undefined;
  /** The moves that lead from a new group to the violation. */
  readonly schedule: string;
}

export function search(scenario: Scenario, maxStates: number): Outcome {
  const states = new NodeStates(scenario);
  const faults = scenario.faults.map(moveOf);
  const visited = new Set<string>();
  const path: Move[] = [];
  let idleStates = 0;
  let isCutShort = false;

  function visit(world: World, actions: readonly Move[], faultsLeft: number): void {
    const key = [faultsLeft, actions.length, ...actions.map((action) => action.key), ...world.key()].join();
    if (visited.has(key)) return;
    isCutShort = visited.size === maxStates;
    if (isCutShort) return;
    visited.add(key);
    if (world.next !== undefined) attempt(world, NEXT, actions, faultsLeft);
    else if (idleStates++ % RECOVERY_SAMPLE === 0) checkRecovery(world);
    for (const [position, action] of actions.entries())
      attempt(world, action, actions.toSpliced(position, 1), faultsLeft);
    if (faultsLeft > 0) for (const fault of faults) attempt(world, fault, actions, faultsLeft - 1);
  }

  function attempt(before: World, move: Move, actions: readonly Move[], faultsLeft: number): void {
    const world = before.copy();
    requireEnd(path.push(move));
    const result = play(world, move);
    if (result !== false) visit(world, result === true ? actions : [...actions, result], faultsLeft);
    path.pop();
  }

  const violation = violationOf(() => {
    const world = World.bootstrap(states);
    for (const move of movesOf(scenario.setup, world)) playInTurn(world, move, path.push(move));
    visit(world, scenario.actions.map(moveOf), scenario.maxFaults);
  });
  const recoveries = Math.ceil(idleStates / RECOVERY_SAMPLE);
  return {
    states: visited.size,
    coreRuns: states.runs,
    recoveries,
    isCutShort,
    violation,
    schedule: scheduleOf(path),
  };
}

/**
 * Plays a schedule from a new group on, and prints each move and what it changes.
 * @throws InvalidSchedule
 */
export function replay(
  scenario: Scenario,
  schedule: string,
  print: (line: string) => void,
): Violation | undefined {
  return violationOf(() => {
    const world = World.bootstrap(new NodeStates(scenario));
    let turn = 0;
    for (const move of movesOf(schedule, world)) {
      const before = world.nodes.map(describeNode);
      print(describeMove(move, world));
      try {
        playInTurn(world, move, ++turn);
      } finally {
        for (const line of world.nodes.map(describeNode)) if (!before.includes(line)) print(`      ${line}`);
      }
    }
    checkRecovery(world);
  });
}

function playInTurn(world: World, move: Move, turn: number): void {
  requireEnd(turn);
  if (!play(world, move)) throw new InvalidSchedule(`move ${turn}, "${move.text}", is not possible`);
}

function violationOf(run: () => void): Violation | undefined {
  try {
    run();
    return undefined;
  } catch (error) {
    if (error instanceof InvalidSchedule) throw error;
    return error instanceof Violation ? error : new Violation("no exception", String(error));
  }
}

function describeMove(move: Move, { next }: World): string {
  if (next === undefined || move.args.length > 0 || move.text === "heal") return move.text;
  return move === NEXT ? `  ${next.name}` : `${move.text} ${next.name}`;
}

function describeNode({ id, role, term, committed, voters, log }: NodeState): string {
  return `node ${id}: ${role} in term ${term}, voters ${voters.join(" & ")}, commit ${FIRST_INDEX + committed - 1}, log from ${FIRST_INDEX} [${log.join(", ")}]`;
}
