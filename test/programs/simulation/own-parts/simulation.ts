// One seed of nodes whose state machine, log, snapshot store and transport are a user's own. The parts do all that
// src/raft/runtime/ports allows, and assert all that it promises. At the end the faults stop, and the group must serve again.

import { toError } from "../../../../src/util/thrown.js";
import type { DatabaseOutcome } from "../database/simulation.js";
import { FAULTS_MS, Group } from "./group.js";
import { FALLIBLE_STEPS } from "./run.js";
import { World } from "./world.js";

export const OWN_PARTS_THEME = "own-parts";
/** The same nodes and faults, with idempotency keys. */
export const KEYED_WRITES_THEME = "keyed-writes";

/** What some seed must achieve. The other faults show in the failed steps and the stops. `clear` is too rare to require. */
export const OWN_PARTS_EFFECTS = [
  ...FALLIBLE_STEPS.filter((step) => step !== "clear").map((step) => `failed ${step}`),
  ...["failed state", "crash", "stop", "overdue stop", "start of a removed node", "restore", "compact"],
  ...["write", "write while asleep", "read", "backup", "changeMembership", "transferLeadership"],
  ...["requestSnapshot", "rebuildState", "compareStates", "takeSnapshot", "compactLog"],
  ...["long apply", "hanging apply", "evaluation on a full disk", "missing snapshot", "release"],
];

const RECOVERY_MS = 60_000;

export async function simulateOwnParts(
  seed: number,
  tailLines = 60,
  theme = OWN_PARTS_THEME,
): Promise<DatabaseOutcome> {
  const world = new World(seed, theme === KEYED_WRITES_THEME);
  const { judge, scheduler, trace } = world;
  await play(world);
  const { violation, counts } = judge;
  const traceHash = trace.digest();
  const line = `seed ${seed}: ${violation === undefined ? "ok" : "FAILED"}, hash ${traceHash}, own parts with ${judge.rows.length} writes`;
  const story = violation && [
    ...trace.tail(tailLines),
    `violated: ${violation.invariant}: ${violation.message}`,
    `replay: npm run simulate -- --seed ${seed} --theme ${theme}`,
  ];
  return {
    violation,
    traceHash,
    simulatedMs: scheduler.nowMs,
    outcomes: counts,
    lines: [line, ...(story ?? [])],
  };
}

/** Runs events until the group has recovered, or a promise is broken. */
async function play(world: World): Promise<void> {
  const { judge, scheduler } = world;
  const unhandled = (error: unknown): void =>
    judge.require(false, "no error goes unhandled", toError(error).stack);
  let hasRecovered = false;
  const recovered = (): void => {
    hasRecovered = true;
  };
  process.on("unhandledRejection", unhandled);
  new Group(world).play().then(recovered, unhandled);
  while (!hasRecovered && judge.violation === undefined) {
    const isInTime = await scheduler.step(FAULTS_MS + RECOVERY_MS).catch(unhandled);
    judge.require(isInTime === true, "all members serve after the faults");
  }
  process.off("unhandledRejection", unhandled);
}
